//! Seals, exports and their offline verification.

use std::fs;
use std::os::unix::fs::symlink;

use http::Method;
use ledger::snapshot::{Leaf, displaced_path};
use serde_json::{Value, json};
use testkit::disk::{copy_folder, files};

use super::{Headers, User, elements, serve_with_tls};
use crate::identity::three_members;
use crate::support::Place;

const ENCRYPTED: (&str, &str) = ("x-amz-server-side-encryption", "AES256");
/// The key is 32 zero bytes.
const CUSTOMER: [(&str, &str); 3] = [
    ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
    ("x-amz-server-side-encryption-customer-key", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="),
    ("x-amz-server-side-encryption-customer-key-md5", "cLyPS3KoaSFGi/joRB3OUQ=="),
];
const MANIFEST: &str = ".entangle-snapshot/manifest";
const RECEIPT: &str = ".entangle-snapshot/receipt";

/// Verifies without an endpoint or credentials.
#[track_caller]
fn verify(place: &Place, code: i32, arguments: &str) -> Value {
    let arguments = format!("--json snapshot verify --policy policy {arguments}");
    let ended = place.run(&arguments.split(' ').collect::<Vec<_>>());
    assert_eq!(ended.code, code, "{ended:?}");
    ended.json()
}

fn problems(report: &Value) -> Vec<String> {
    let describe = |item: &Value| format!("{} {}", item["problem"].as_str().unwrap(), item["path"].as_str().unwrap());
    let mut problems: Vec<_> = report["problems"].as_array().unwrap().iter().map(describe).collect();
    problems.sort();
    problems
}

async fn put_parts(user: &User<'_>, path: &str, (create, each): (Headers<'_>, Headers<'_>), parts: &[&[u8]]) {
    let created = user.text(Method::POST, &format!("{path}?uploads"), create).await;
    let (upload, mut listed) = (format!("{path}?uploadId={}", elements(&created, "UploadId")[0]), String::new());
    // This part is left out of the object.
    user.send(Method::PUT, &format!("{upload}&partNumber=1"), each, b"unused").await;
    for (body, number) in parts.iter().zip(2..) {
        let (headers, _) = user.send(Method::PUT, &format!("{upload}&partNumber={number}"), each, body).await;
        let etag = headers["etag"].to_str().unwrap();
        listed += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    }
    let document = format!("<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>");
    user.send(Method::POST, &upload, each, document.as_bytes()).await;
}

#[tokio::test]
async fn verification_fails_for_every_change_to_an_export() {
    let place = Place::new();
    let node = place.serve(&[]);
    let admin = User::at(&place, &node, &node);
    admin.put("/set", "").await;
    for (key, body) in [("a.txt", "one"), ("b.txt", "two"), ("sub/c.txt", "three")] {
        admin.put(&format!("/set/{key}"), body).await;
    }
    admin.json(0, "snapshot create s3://set v1");
    admin.put("/set/a.txt", "uno").await;
    admin.json(0, "snapshot create s3://set v2");
    admin.says(1, "snapshot export s3://set v1 good", "entangle snapshot attest s3://set v1");
    let root = admin.json(0, "snapshot seal s3://set v1")["root"].as_str().unwrap().to_owned();
    admin.json(0, "snapshot attest s3://set v2");
    admin.add("read:s3://set/sub/").says(1, "snapshot export s3://set v1 good", "all objects");
    admin.add("read:s3://set").json(0, "snapshot export s3://set v1 good");
    admin.json(0, "snapshot export s3://set v2 later");
    admin.json(0, "snapshot export s3://set v1 proof --proof-only");
    admin.says(2, "snapshot export s3://set v2 good", "neither empty nor an export of this snapshot");
    admin.json(0, "receipt get s3://set/b.txt --out put.receipt");
    admin.json(0, "ledger policy --out policy");
    admin.json(0, "snapshot unseal s3://set v1");
    node.stop();

    let report = verify(&place, 0, &format!("good --root {root}"));
    assert_eq!([&report["bucket"], &report["snapshot"], &report["objects"]], [&json!("set"), &json!("v1"), &json!(3)]);
    assert_eq!(fs::read_to_string(place.path("good/a.txt")).unwrap(), "one");
    verify(&place, 0, "good --proof proof");
    verify(&place, 0, "later");
    verify(&place, 3, &format!("later --root {root}"));
    assert_eq!(problems(&verify(&place, 3, "later --proof proof")), ["changed a.txt"]);

    let at = |name: &str| place.path("bad").join(name);
    let tampered = |change: &dyn Fn() -> std::io::Result<()>| {
        copy_folder(&place.path("good"), &place.path("bad"));
        change().unwrap();
        let report = verify(&place, 3, "bad");
        assert_eq!(report["verified"], false);
        fs::remove_dir_all(place.path("bad")).unwrap();
        report
    };
    let differs = |change: &dyn Fn() -> std::io::Result<()>| problems(&tampered(change));
    assert_eq!(differs(&|| fs::write(at("a.txt"), "onf")), ["changed a.txt"]);
    assert_eq!(differs(&|| fs::write(at("a.txt"), "one\n")), ["changed a.txt"]);
    assert_eq!(differs(&|| fs::remove_file(at("sub/c.txt"))), ["missing sub/c.txt"]);
    assert_eq!(differs(&|| fs::rename(at("b.txt"), at("B.txt"))), ["extra B.txt", "missing b.txt"]);
    assert_eq!(differs(&|| fs::write(at("sub/.hidden"), "")), ["extra sub/.hidden"]);
    assert_eq!(differs(&|| fs::write(at(".entangle-snapshot/more"), "")), ["extra .entangle-snapshot/more"]);
    let link = || fs::remove_file(at("a.txt")).and_then(|()| symlink(place.path("good/a.txt"), at("a.txt")));
    assert_eq!(differs(&link), ["irregular a.txt", "missing a.txt"]);
    let link = || fs::remove_dir_all(at("sub")).and_then(|()| symlink(place.path("good/sub"), at("sub")));
    assert_eq!(differs(&link), ["irregular sub"]);

    // Each forgery matches its files, and fails only against the ledger.
    let manifest = fs::read_to_string(place.path("good").join(MANIFEST)).unwrap();
    let lines: Vec<&str> = manifest.lines().collect();
    let leaf = |number: usize| Leaf::parse(lines[number].as_bytes()).unwrap();
    let refused = |reason: &str, change: &dyn Fn() -> std::io::Result<()>| {
        let report = tampered(change);
        assert!(report["reason"].as_str().unwrap().contains(reason), "{report}");
    };
    let forged = manifest.replace(lines[1], &Leaf { digest: leaf(2).digest, ..leaf(1) }.to_line());
    refused("not the one that was sealed", &|| fs::write(at(MANIFEST), &forged).and(fs::write(at("a.txt"), "two")));
    let forged = lines[..3].join("\n") + "\n";
    refused("does not list the 3", &|| fs::write(at(MANIFEST), &forged).and(fs::remove_dir_all(at("sub"))));
    let forged = format!("{manifest}{}\n", Leaf { key: "z".to_owned(), ..leaf(1) }.to_line());
    refused("does not list the 3", &|| fs::write(at(MANIFEST), &forged).and(fs::write(at("z"), "one")));
    let from_later = |name| fs::copy(place.path("later").join(name), at(name)).map(drop);
    refused("not the one that was sealed", &|| from_later(MANIFEST).and(from_later("a.txt")));
    refused("not that of a sealed snapshot", &|| fs::copy(place.path("put.receipt"), at(RECEIPT)).map(drop));
    refused("is missing", &|| fs::remove_file(at(RECEIPT)));

    let proof = place.path("proof");
    fs::write(proof.join(MANIFEST), format!("\u{feff}{}", manifest.replace('\n', "\r\n"))).unwrap();
    verify(&place, 0, "good --proof proof");
    fs::File::create(proof.join(RECEIPT)).unwrap().set_len(1 << 30).unwrap();
    assert!(verify(&place, 1, "good --proof proof").to_string().contains("KiB of text"));

    // Another cluster seals the same names, and the receipt carries that cluster's policy.
    let other = place.serve(&["--data", "other"]);
    let forger = User::at(&place, &other, &other);
    forger.put("/set", "").await;
    forger.json(0, "snapshot create s3://set v1");
    assert_eq!(forger.json(0, "snapshot seal s3://set v1")["objects"], 0);
    forger.json(0, "snapshot export s3://set v1 forged");
    assert!(verify(&place, 3, "forged")["reason"].as_str().unwrap().contains("proof of inclusion is invalid"));
    forger.says(0, "snapshot verify forged --policy other-keys/policy", "exactly the 0 objects");
    forger.says(2, "snapshot verify forged", "a trust file is required");
}

#[tokio::test]
async fn encrypted_and_multipart_objects_and_odd_keys_are_exported_and_verified() {
    let place = Place::new();
    let node = serve_with_tls(&place);
    let admin = User::at(&place, &node, &node);
    admin.put("/set", "").await;
    let large: Vec<u8> = (0..(5 << 20) + 3).map(|at| (at % 251) as u8).collect();
    let long = "x".repeat(300);
    let odd = ["../escape", "/rooted", "a//b", ".entangle-snapshot/manifest", "file", "full/", &long];
    for key in odd.into_iter().chain(["file.txt", "file/below", "100% ü +\n\u{1b}[2J"]) {
        admin.put(&format!("/set/{key}"), key).await;
    }
    admin.put("/set/marker/", "").await;
    admin.put("/set/large", &large).await;
    admin.send(Method::PUT, "/set/sse/small", &[ENCRYPTED], b"small").await;
    admin.send(Method::PUT, "/set/sse/empty", &[ENCRYPTED], b"").await;
    admin.send(Method::PUT, "/set/sse/customer", &CUSTOMER, b"customer").await;
    put_parts(&admin, "/set/parts", (&[], &[]), &[&large, b""]).await;
    put_parts(&admin, "/set/sse/parts", (&[ENCRYPTED], &[]), &[&large, b"tail"]).await;
    admin.send(Method::PUT, "/set/sse/copy", &[("x-amz-copy-source", "/set/parts"), ENCRYPTED], b"").await;
    let rule = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256\
        </SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    admin.put("/set?encryption", rule).await;
    put_parts(&admin, "/set/sse/twice", (&CUSTOMER, &CUSTOMER), &[&large, b"tail"]).await;
    admin.json(0, "snapshot create s3://set v1");
    // From here on, only the snapshot holds these.
    for key in ["parts", "sse/parts", "sse/twice", "sse/small"] {
        admin.delete(&format!("/set/{key}")).await;
    }
    assert_eq!(admin.json(0, "snapshot seal s3://set v1")["objects"], 19);
    admin.json(0, "ledger policy --out policy");

    fs::write(place.path("key"), [0; 32]).unwrap();
    fs::write(place.path("key.txt"), format!("\u{feff}{}\r\n", CUSTOMER[1].1)).unwrap();
    fs::write(place.path("wrong"), [1; 32]).unwrap();
    admin.says(2, "snapshot export s3://set v1 out --customer-key wrong", "name it with --customer-key");
    let export = "snapshot export s3://set v1 out --customer-key key";
    assert_eq!(admin.json(0, export)["displaced"], odd.len());
    fs::create_dir(place.path("synced")).unwrap();
    admin.says(3, "snapshot verify synced --proof out --policy policy --customer-key key", "for the key a//b");
    for key in odd {
        assert_eq!(fs::read_to_string(place.path("out").join(displaced_path(key))).unwrap(), key);
    }
    assert!(!place.path("escape").exists());
    assert!(fs::read(place.path("out/sse/twice")).unwrap() == [&large[..], b"tail"].concat());
    verify(&place, 2, "out");
    verify(&place, 0, "out --customer-key wrong --customer-key key.txt");

    let mut changed = 0;
    for path in files(&place.path("out")).iter().filter(|path| !path.ends_with(MANIFEST) && !path.ends_with(RECEIPT)) {
        let mut bytes = fs::read(path).unwrap();
        if let Some(last) = bytes.last_mut() {
            *last ^= 1;
            changed += 1;
        }
        fs::write(path, bytes).unwrap();
    }
    assert_eq!((changed, &verify(&place, 3, "out --customer-key key")["problem_count"]), (17, &json!(17)));
    // A repeated export repairs the directory, and writes through no link.
    fs::create_dir(place.path("elsewhere")).unwrap();
    fs::remove_dir_all(place.path("out/file")).unwrap();
    symlink(place.path("elsewhere"), place.path("out/file")).unwrap();
    admin.says(1, export, "is not part of the snapshot");
    assert!(files(&place.path("elsewhere")).is_empty());
    fs::remove_file(place.path("out/file")).unwrap();
    admin.json(0, export);
    verify(&place, 0, "out --customer-key key");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_seals_and_rolls_back_while_a_member_is_down() {
    let place = Place::new();
    let [first, second, third] = three_members(&place).await;
    let admin = User::at(&place, &second, &first);
    admin.send(Method::PUT, "/photos/secret", &[ENCRYPTED], b"a secret").await;
    third.kill();
    admin.until("snapshot create s3://photos v1", |_| true);
    admin.delete("/photos/cat").await;
    assert_eq!(admin.json(0, "snapshot seal s3://photos v1")["objects"], 2);
    assert_eq!(admin.json(0, "snapshot list s3://photos")["snapshots"][0]["seal"]["attested_by"], json!([1, 2]));
    admin.json(0, "snapshot rollback s3://photos v1 --yes --wait");
    admin.json(0, "ledger policy --out policy");

    // The member that missed all this serves the same manifest.
    let third = place.serve(&["--data", "third"]);
    let returned = User::at(&place, &third, &first);
    returned.until("snapshot export s3://photos v1 out", |_| true);
    assert!(verify(&place, 0, "out")["cosigned_by"].as_array().unwrap().len() >= 2);
    assert_eq!(returned.contents("photos").await, ["cat=a cat", "secret=a secret"]);
}
