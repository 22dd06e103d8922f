//! A member finishes its clients' requests before it is removed.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use testkit::wait::eventually;

use crate::gateways::{cluster, raw};
use crate::support::Place;

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_began_before_a_removal_succeeds() {
    let place = Place::new();
    let mut nodes = cluster(&place).await;
    let (leaving, staying) = (nodes.remove(2), nodes[0].client());
    let url = leaving.client_with(&place, "data-keys").presign(&"PUT".parse().unwrap(), "/photos/slow", &[], 600);
    let (host, url) = (leaving.text("s3"), url.unwrap());
    let target = url.strip_prefix(leaving.endpoint()).unwrap();
    let mut upload = TcpStream::connect(host).unwrap();
    write!(upload, "PUT {target} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 4\r\nExpect: 100-continue\r\n\r\n")
        .unwrap();
    let mut interim = [0; 25];
    upload.read_exact(&mut interim).unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");

    let request = api::cluster::MemberChange::Remove("n3".to_owned()).into();
    let remove = eventually(async || staying.api().change_members(&request).await);
    let admin = leaving.text("admin").to_owned();
    let finish = tokio::task::spawn_blocking(move || {
        // This fails to connect if the member exits without draining.
        while !raw(&admin, "GET /readyz HTTP/1.0\r\n\r\n").contains("being removed") {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        upload.write_all(b"body").unwrap();
        let mut response = String::new();
        upload.read_to_string(&mut response).unwrap();
        response
    });
    assert_eq!(remove.await.members.len(), 2);
    let response = finish.await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200") && response.contains("Connection: close"), "{response}");
    assert_eq!(leaving.ended(), 0);
    assert_eq!(staying.read_object("photos", "slow", 4).await.unwrap(), "body");
}
