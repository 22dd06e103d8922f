//! The body of a response that starts before its outcome is known.

use std::time::Duration;

use frontend::keep_alive::{DECLARATION, respond};
use http_body_util::BodyExt;
use s3s::s3_error;

#[tokio::test]
async fn spaces_are_sent_until_the_error_follows() {
    let (finish, finished) = tokio::sync::oneshot::channel();
    let work = Box::pin(async { s3wire::response::of_error(finished.await.unwrap()) });
    let response = respond(work, Duration::from_millis(1), true);
    assert_eq!(response.status(), 200);
    let mut body = response.into_body();
    for expected in [DECLARATION, b" ", b" "] {
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), expected);
    }
    finish.send(s3_error!(NoSuchKey)).unwrap();
    assert!(BodyExt::collect(body).await.unwrap().to_bytes().starts_with(b"<Error><Code>NoSuchKey</Code>"));
}
