//! Which file of an export holds which object. The paths follow from the keys alone, so an export has no choice in them.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use sha2::{Digest as _, Sha256};

use super::leaf::Leaf;

/// The directory of an export that holds the manifest, the receipt and the objects whose keys cannot be paths.
pub const PROOF_DIRECTORY: &str = ".entangle-snapshot";

/// Bytes of a file name on common file systems.
const NAME_LEN_MAX: usize = 255;

/// An object and its file.
pub struct Placed {
    /// The object.
    pub leaf: Leaf,
    /// The relative path, with `/` between names, none of which is empty, `.` or `..`. `None` for a folder marker.
    pub path: Option<String>,
}

/// Assigns paths to leaves that arrive in key order.
///
/// The key `a` cannot be a file if a key `a/b` follows, possibly after others such as `a.txt`. So a leaf is held back while later
/// keys begin with its key, which bounds the number of held leaves by the length of a key.
#[derive(Default)]
pub struct Layout {
    /// Each key is a prefix of the next. The flag says that the key is also a directory.
    held: Vec<(Leaf, bool)>,
}

impl Layout {
    /// Adds the next leaf, and returns the earlier ones whose paths are now known.
    pub fn push(&mut self, leaf: Leaf) -> Vec<Placed> {
        let kept = self.held.iter().take_while(|(held, _)| leaf.key.starts_with(&held.key)).count();
        let placed = self.held.drain(kept..).map(place).collect();
        for (held, is_directory) in &mut self.held {
            *is_directory |= leaf.key.as_bytes().get(held.key.len()) == Some(&b'/');
        }
        self.held.push((leaf, false));
        placed
    }

    /// Returns the remaining leaves.
    #[must_use]
    pub fn finish(self) -> Vec<Placed> {
        self.held.into_iter().map(place).collect()
    }
}

/// The path of an object whose key cannot be its path.
#[must_use]
pub fn displaced_path(key: &str) -> String {
    format!("{PROOF_DIRECTORY}/objects/{}", hex::encode(Sha256::digest(key)))
}

fn place((leaf, is_directory): (Leaf, bool)) -> Placed {
    let key = leaf.key.as_str();
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && name.len() <= NAME_LEN_MAX && !name.contains('\0');
    let is_reserved = key.split('/').next().is_some_and(|first| first.eq_ignore_ascii_case(PROOF_DIRECTORY));
    let path = if key.ends_with('/') && leaf.size() == 0 {
        None
    } else if is_directory || is_reserved || !key.split('/').all(is_name) {
        Some(displaced_path(key))
    } else {
        Some(leaf.key.clone())
    };
    Placed { leaf, path }
}
