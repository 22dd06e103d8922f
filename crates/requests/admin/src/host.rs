//! The `host` part of the status: the node's ports, where its keys are, and whether its machine is virtual.

use std::fs::{self, File};
use std::io::Read as _;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use api::host::{Certificate, Host, Port};
use node::Node;
use s3wire::request::dates;
use serving::Tls;

/// Enough of `/proc/cpuinfo` for its first processor.
const SYSTEM_FILE_LEN_MAX: u64 = 16 * 1024;
/// Parts of the vendor and product names in the firmware of virtual machines.
const VIRTUAL_PRODUCTS: [&str; 10] = [
    "Amazon EC2",
    "Apple Virtualization",
    "Google Compute Engine",
    "KVM",
    "OpenStack",
    "Parallels",
    "QEMU",
    "Virtual Machine",
    "VMware",
    "Xen",
];

/// Supplies the `host` field of a node's status.
#[derive(Clone)]
pub struct HostReport {
    virtual_machine: Option<bool>,
    keys_on_data_volume: Option<bool>,
    ports: Arc<[BoundPort]>,
}

/// An HTTP port of the node.
pub struct BoundPort {
    /// `s3`, `admin` or `website`.
    pub name: &'static str,
    /// Where it listens.
    pub address: SocketAddr,
    /// Its certificate, if it serves HTTPS.
    pub tls: Option<Tls>,
}

impl HostReport {
    /// Reads the file systems only now, because the status must respond while a disk hangs.
    #[must_use]
    pub fn new(node: &Node, ports: Vec<BoundPort>) -> Self {
        let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
        let devices = device(&node.config().keys).zip(device(&node.config().data));
        let product = ["sys_vendor", "product_name"].map(|name| system_file(&format!("/sys/class/dmi/id/{name}")));
        Self {
            virtual_machine: is_virtual(&system_file("/proc/cpuinfo"), &product.concat()),
            keys_on_data_volume: devices.map(|(keys, data)| keys == data),
            ports: ports.into(),
        }
    }

    pub(crate) fn read(&self) -> Host {
        let mut host = Host::default();
        (host.virtual_machine, host.keys_on_data_volume) = (self.virtual_machine, self.keys_on_data_volume);
        (host.now_ms, host.ports) = (dates::now_ms(), self.ports.iter().map(BoundPort::describe).collect());
        host
    }
}

impl BoundPort {
    fn describe(&self) -> Port {
        let shown = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string();
        let mut port = Port::default();
        (port.name, port.listen) = (self.name.to_owned(), self.address.to_string());
        port.certificate = self.tls.as_ref().map(|tls| {
            let mut certificate = Certificate::default();
            certificate.expires_s = tls.expires_s();
            certificate.ca_fingerprint = tls.ca().map(|ca| ca.fingerprint().to_string());
            if let Some(files) = tls.files() {
                (certificate.file, certificate.key_file) = (shown(&files.cert), shown(&files.key));
            }
            certificate
        });
        port
    }
}

/// Empty if the file cannot be read.
fn system_file(path: &str) -> String {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(SYSTEM_FILE_LEN_MAX).read_to_string(&mut text));
    if read.is_ok() { text } else { String::new() }
}

/// An x86 processor says whether it has a hypervisor. On others, only a known product name gives an answer.
fn is_virtual(cpuinfo: &str, product: &str) -> Option<bool> {
    if let Some(flags) = cpuinfo.lines().find(|line| line.starts_with("flags")) {
        return Some(flags.split_whitespace().any(|flag| flag == "hypervisor"));
    }
    if product.contains("Amazon EC2") && product.contains(".metal") {
        return Some(false);
    }
    VIRTUAL_PRODUCTS.iter().any(|name| product.contains(name)).then_some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_gives_no_sign_is_unknown() {
        let arm = "processor\t: 0\nFeatures\t: fp asimd\n";
        for (cpuinfo, product, expected) in [
            ("processor\t: 0\nflags\t\t: fpu hypervisor avx\n", "", Some(true)),
            ("processor\t: 0\nflags\t\t: fpu avx\n", "Dell Inc.\nPowerEdge R650\n", Some(false)),
            (arm, "Amazon EC2\nm7g.large\n", Some(true)),
            (arm, "Amazon EC2\nm7g.metal\n", Some(false)),
            (arm, "GIGABYTE\nR272-P30\n", None),
            ("", "", None),
        ] {
            assert_eq!(is_virtual(cpuinfo, product), expected, "{cpuinfo} {product}");
        }
    }
}
