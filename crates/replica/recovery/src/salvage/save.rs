//! Writes verified, decrypted bodies into one flat directory, with a manifest that names their objects.

use std::fs::{self, DirBuilder, File};
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;

use bodies::chunk::WireChunk;
use bytes::Bytes;
use catalog::query::{self, Segment, SegmentAt};
use catalog::rows::ObjectRow;
use node::stopped::{ChunkReader, Whereabouts};
use types::state::StateRead;

use super::{LostWrite, SalvageError, damaged, io_at};

const MANIFEST: &str = "manifest.json";
/// Characters of an object key that appear in the name of its file.
const HINT_LEN_MAX: usize = 100;

pub(super) struct Saver<'a> {
    to: &'a Path,
    sources: Arc<ChunkReader>,
}

/// Why a body was not saved.
pub(super) enum Unsaved {
    /// Some of its bytes cannot be read, for this reason. Other bodies may still be saved.
    Missing(String),
    Failed(SalvageError),
}

impl From<SalvageError> for Unsaved {
    fn from(error: SalvageError) -> Self {
        Self::Failed(error)
    }
}

/// Refuses a target that has files, so that nothing is overwritten.
pub(super) fn check_empty(to: &Path) -> Result<(), SalvageError> {
    if files::is_empty(to, &[]).map_err(io_at(to))? { Ok(()) } else { Err(SalvageError::NotEmpty(to.to_owned())) }
}

/// The name of the file of the write with this number. Keys are users' text, so only harmless characters of the end of the
/// key are kept, as a hint. The number makes the name unique.
pub(super) fn file_name(number: usize, key: &str) -> String {
    let harmless = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '.' | '-') { c } else { '_' };
    let skipped = key.chars().count().saturating_sub(HINT_LEN_MAX);
    format!("{number:06}-{}", key.chars().skip(skipped).map(harmless).collect::<String>())
}

impl<'a> Saver<'a> {
    pub(super) fn new(to: &'a Path, sources: Arc<ChunkReader>) -> Result<Self, SalvageError> {
        DirBuilder::new().recursive(true).mode(0o700).create(to).map_err(io_at(to))?;
        Ok(Self { to, sources })
    }

    /// Saves a body under `name`. Leaves no file unless the body is whole.
    pub(super) fn save(&self, state: &dyn StateRead, row: &ObjectRow, name: &str) -> Result<(), Unsaved> {
        let (path, segments) = (self.to.join(name), query::layout(state, row, 0..row.len).map_err(damaged)?);
        let mut file = create(&path)?;
        let saved = segments.iter().try_for_each(|segment| self.append(state, segment, &mut file, &path));
        let settled = if saved.is_ok() { file.sync_all() } else { fs::remove_file(&path) };
        settled.map_err(io_at(&path))?;
        saved
    }

    /// Writes the manifest. It comes last, so a directory that has one is complete.
    pub(super) fn finish(self, writes: &[LostWrite]) -> Result<(), SalvageError> {
        let path = self.to.join(MANIFEST);
        let mut file = BufWriter::new(create(&path)?);
        serde_json::to_writer_pretty(&mut file, writes).map_err(|error| io_at(&path)(error.into()))?;
        writeln!(file).and_then(|()| file.flush()).and_then(|()| file.get_ref().sync_all()).map_err(io_at(&path))?;
        File::open(self.to).and_then(|directory| directory.sync_all()).map_err(io_at(self.to))
    }

    fn append(&self, state: &dyn StateRead, segment: &Segment, file: &mut File, path: &Path) -> Result<(), Unsaved> {
        let open = |sealed| self.sources.cluster_key().open_body_key(sealed, &segment.digest);
        let key =
            segment.sealed_key.as_ref().map(open).transpose().map_err(|error| Unsaved::Missing(error.to_string()))?;
        let mut offset = 0;
        let mut write = |bytes: Bytes| {
            let mut bytes = Vec::from(bytes);
            if let Some(key) = &key {
                key.apply(offset, &mut bytes);
            }
            offset += bytes.len() as u64;
            file.write_all(&bytes).map_err(io_at(path))
        };
        match &segment.at {
            SegmentAt::Inline(place) => {
                let bytes = query::inline_body(state, place).map_err(damaged)?;
                if *blake3::hash(&bytes).as_bytes() != segment.digest {
                    return Err(Unsaved::Missing("its bytes do not match its digest".to_owned()));
                }
                write(bytes)?;
            }
            SegmentAt::Placed(placement) => {
                let whereabouts = Whereabouts::default();
                for chunk in WireChunk::all_of(placement) {
                    write(self.sources.read(chunk, &whereabouts).map_err(Unsaved::Missing)?)?;
                }
            }
        }
        Ok(())
    }
}

fn create(path: &Path) -> Result<File, SalvageError> {
    File::options().write(true).create_new(true).mode(0o600).open(path).map_err(io_at(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_key_leaves_the_directory_or_exceeds_a_file_name() {
        assert_eq!(file_name(7, "2026/cat.jpg"), "000007-2026_cat.jpg");
        for key in ["../../etc/passwd", "/etc/passwd", "..", "a\\..\\b", "a\0b\n\u{1b}[2J", "-rf", &"é".repeat(512)] {
            let name = file_name(1, key);
            assert_eq!(Path::new(&name).components().count(), 1, "{name}");
            assert!(name.starts_with("000001-") && name.len() < 128, "{name}");
            assert!(name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\'), "{name}");
        }
    }
}
