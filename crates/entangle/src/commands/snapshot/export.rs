//! `entangle snapshot export`: downloads the proof of an attested snapshot, and then its objects, checking each as it arrives.

use std::fs::File;
use std::io::{BufWriter, ErrorKind, Write as _};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::{Client, Error, Request};
use futures::{StreamExt as _, stream};
use http::{HeaderValue, Method};
use ledger::ReceiptFile;
use ledger::snapshot::{ContentCheck, Leaf, MANIFEST_HEADER, Manifest, PROOF_DIRECTORY, Placed, Seal};
use md5::{Digest as _, Md5};
use node::pacing::Backoff;
use serde_json::json;

use super::proof::{
    Inventory, MANIFEST, Objects, Problem, RECEIPT, RECEIPT_FILE_LEN_MAX, check_file, proof_file, read_customer_keys,
    unverified,
};
use crate::cli::snapshot::ExportArgs;
use crate::commands::receipt::read_within;
use crate::console::{Console, Report, bytes, counted};
use crate::exit::Failure;
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::Environment;

/// Objects that are downloaded at once.
const DOWNLOADS_MAX: usize = 16;
/// How often a request is sent while the node is busy or the connection breaks.
const ATTEMPTS_MAX: u32 = 4;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_millis(1500));

/// An attested snapshot, and where it goes.
pub(crate) struct Export<'a> {
    pub(crate) client: &'a Client,
    pub(crate) bucket: &'a str,
    pub(crate) name: &'a str,
    pub(crate) directory: &'a Path,
    pub(crate) customer_keys: &'a [[u8; 32]],
}

pub(super) async fn run(args: &ExportArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let (target, name) = (&args.snapshot.target, &args.snapshot.name);
    let remote = Remote::open(&target.remote, environment)?;
    let customer_keys = &read_customer_keys(&args.customer_keys)?;
    let export =
        Export { client: &remote.client, bucket: &target.bucket, name, directory: &args.directory, customer_keys };
    let explain = |error: anyhow::Error| match error.downcast_ref::<Error>() {
        Some(Error::Refused(refused)) if refused.code == "SnapshotNotSealed" => {
            let command = format!("entangle snapshot attest s3://{} {name}", target.bucket);
            Failure::failed(format!("{name} is not attested yet; an administrator attests it with `{command}`"))
        }
        Some(cause) => remote.failure(cause),
        None => Failure::of(&error),
    };
    let mut progress = Progress::new(&console);
    let seal = export.write_proof(args.proof_only, &mut progress).await.map_err(explain)?;
    let (directory, objects) = (args.directory.display().to_string(), counted(seal.count, "object", "objects"));
    let mut json = json!({
        "bucket": target.bucket, "snapshot": name, "directory": directory, "objects": seal.count,
        "root": hex::encode(seal.root),
    });
    let mut text = format!("Wrote the proof for {objects} to {directory}.\n");
    if !args.proof_only {
        let (len, displaced) = export.write_objects(&seal, &mut progress).await.map_err(explain)?;
        json["bytes"] = json!(len);
        json["displaced"] = json!(displaced);
        text = format!("Exported {objects} ({}) with the proof to {directory}.\n", bytes(len));
        if displaced > 0 {
            let keys = counted(displaced, "key", "keys");
            text.push_str(&format!("{keys} cannot be used as a path; see {PROOF_DIRECTORY}/objects.\n"));
        }
    }
    let directory = crate::commands::serve::quoted(&directory);
    text.push_str(&format!("Check it offline with: entangle snapshot verify {directory} --trust-file FILE"));
    Ok(Report::done(json, text))
}

impl Export<'_> {
    /// Writes the receipt and the manifest. The directory must be empty or an export of the same seal, unless `keeps_files`.
    pub(crate) async fn write_proof(&self, keeps_files: bool, progress: &mut Progress) -> anyhow::Result<Seal> {
        let receipt = retry(|| async { Ok(self.client.seal_receipt(self.bucket, self.name).await?) }).await?;
        let seal = claimed_seal(&receipt).context("the node's response is not the receipt of an attestation")?;
        let (receipt_path, directory) = (proof_file(self.directory, RECEIPT), self.directory.display());
        let earlier = receipt_path.is_file().then(|| read_within(&receipt_path, RECEIPT_FILE_LEN_MAX).ok()).flatten();
        let is_resumed = earlier.is_some_and(|earlier| claimed_seal(&earlier).is_ok_and(|earlier| earlier == seal));
        std::fs::create_dir_all(self.directory).with_context(|| unwritable(self.directory))?;
        let is_empty = std::fs::read_dir(self.directory).with_context(|| unwritable(self.directory))?.next().is_none();
        if !is_empty && !is_resumed && !keeps_files {
            let sentence = format!("{directory} is neither empty nor an export of this snapshot; name a new directory");
            return Err(Failure::usage(sentence).into());
        }
        self.create(&format!("{PROOF_DIRECTORY}/{RECEIPT}"))?
            .write_all(&receipt)
            .with_context(|| unwritable(&receipt_path))?;
        self.write_manifest(&seal, progress).await?;
        Ok(seal)
    }

    /// Downloads the objects that the directory lacks. Returns the bytes of all objects, and the number of displaced ones.
    pub(crate) async fn write_objects(&self, seal: &Seal, progress: &mut Progress) -> anyhow::Result<(u64, u64)> {
        let inventory = Inventory::read(self.directory, seal, self.customer_keys)?;
        self.count_files(&inventory)?;
        let download = |placed: anyhow::Result<Placed>| async move {
            let Placed { leaf, path: Some(path) } = placed? else { return Ok(0) };
            if check_file(&self.directory.join(&path), &leaf, self.customer_keys)?.is_some() {
                retry(|| self.download(&leaf, &path)).await?;
            }
            anyhow::Ok(leaf.size())
        };
        let downloads = stream::iter(Objects::open(self.directory, seal)?).map(download);
        let (mut downloads, mut done) = (downloads.buffer_unordered(DOWNLOADS_MAX), 0);
        while let Some(len) = downloads.next().await {
            done += len?;
            progress.show("downloading", done, inventory.bytes, true);
        }
        if self.count_files(&inventory)? != inventory.files() {
            return Err(Failure::failed(
                "several keys share one file; export to a file system that distinguishes case and accents",
            )
            .into());
        }
        Ok((inventory.bytes, inventory.displaced))
    }

    async fn write_manifest(&self, seal: &Seal, progress: &mut Progress) -> anyhow::Result<()> {
        let path = proof_file(self.directory, MANIFEST);
        let mut file = BufWriter::new(self.create(&format!("{PROOF_DIRECTORY}/{MANIFEST}"))?);
        writeln!(file, "{MANIFEST_HEADER}").with_context(|| unwritable(&path))?;
        let (mut manifest, mut after, mut done) = (Manifest::new(seal), String::new(), 0);
        let wrong = |error| unverified(format!("the node's manifest does not match its receipt: {error}"));
        while done < seal.count {
            let page = retry(|| async { Ok(self.client.manifest_page(self.bucket, self.name, &after).await?) }).await?;
            let Some(lines) = page.strip_suffix(b"\n") else { break };
            for line in lines.split(|byte| *byte == b'\n') {
                after = manifest.push(line).map_err(wrong)?.key;
                done += 1;
            }
            file.write_all(&page).with_context(|| unwritable(&path))?;
            progress.show("manifest", done, seal.count, false);
        }
        manifest.finish().map_err(wrong)?;
        file.flush().with_context(|| unwritable(&path))
    }

    async fn download(&self, leaf: &Leaf, path: &str) -> anyhow::Result<()> {
        let mut request = Request::new(Method::GET, format!("/{}--{}-s3alias/{}", self.bucket, self.name, leaf.key));
        if let Some(key) = leaf.customer.and_then(|check| check.find(self.customer_keys)) {
            request = with_customer_key(request, key)?;
        }
        let mut response = self.client.send_ok(request).await?;
        let (mut file, mut check) = (self.create(path)?, ContentCheck::new(leaf, self.customer_keys)?);
        let mut left = Some(leaf.size());
        while left.is_some()
            && let Some(piece) = response.chunk().await?
        {
            left = left.and_then(|left| left.checked_sub(piece.len() as u64));
            file.write_all(&piece).with_context(|| unwritable(&self.directory.join(path)))?;
            check.update(&mut Vec::from(piece));
        }
        check
            .finish()
            .map_err(|error| unverified(format!("the node's {:?} is not the attested one: {error}", leaf.key)))
    }

    /// Creates or replaces a file. It never writes through a symbolic link, which could lead out of the directory.
    fn create(&self, path: &str) -> anyhow::Result<File> {
        let mut full = self.directory.to_owned();
        let (parents, name) = path.rsplit_once('/').unwrap_or(("", path));
        for parent in parents.split_terminator('/') {
            full.push(parent);
            if !std::fs::symlink_metadata(&full).is_ok_and(|metadata| metadata.is_dir()) {
                std::fs::create_dir(&full).with_context(|| unwritable(&full))?;
            }
        }
        full.push(name);
        match std::fs::remove_file(&full) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => File::create_new(&full),
        }
        .with_context(|| unwritable(&full))
    }

    /// The number of the snapshot's files in the directory. Fails if it has anything else.
    fn count_files(&self, inventory: &Inventory) -> anyhow::Result<u64> {
        let mut stray = None;
        let found = inventory.walk(self.directory, |_: Problem, path| {
            stray.get_or_insert_with(|| self.directory.join(path));
        })?;
        match stray {
            Some(path) => Err(Failure::failed(format!("{path:?} is not part of the snapshot; remove it")).into()),
            None => Ok(found),
        }
    }
}

/// The seal that a receipt file states under its own policy. That is enough to detect damage, and proves nothing.
fn claimed_seal(receipt: &[u8]) -> anyhow::Result<Seal> {
    let ReceiptFile { receipt, untrusted_policy } = ReceiptFile::from_bytes(receipt)?;
    Ok(Seal::verify(&receipt.into_plain(), &untrusted_policy.context("it has no policy")?)?.0)
}

fn with_customer_key(mut request: Request, key: &[u8; 32]) -> anyhow::Result<Request> {
    let encode = |bytes: &[u8]| HeaderValue::try_from(STANDARD.encode(bytes));
    let mut secret = encode(key)?;
    secret.set_sensitive(true);
    request.headers.insert("x-amz-server-side-encryption-customer-algorithm", HeaderValue::from_static("AES256"));
    request.headers.insert("x-amz-server-side-encryption-customer-key", secret);
    request.headers.insert("x-amz-server-side-encryption-customer-key-md5", encode(&Md5::digest(key))?);
    Ok(request)
}

async fn retry<T, F: Future<Output = anyhow::Result<T>>>(attempt: impl Fn() -> F) -> anyhow::Result<T> {
    let is_transient = |error: &anyhow::Error| error.downcast_ref::<Error>().is_some_and(Error::is_retryable);
    BACKOFF.retry(ATTEMPTS_MAX, is_transient, attempt).await
}

fn unwritable(path: &Path) -> String {
    format!("{} cannot be written", path.display())
}
