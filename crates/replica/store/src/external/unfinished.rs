//! Unfinished writes in a directory. `object_store` writes `NAME#NUMBER` and then renames it. A killed writer leaves that
//! file behind, and `object_store` neither lists nor deletes it.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::{fs, io};

use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use walkdir::WalkDir;

use super::name::body_folder;
use super::{External, ExternalError, ListedPiece, PieceName};

/// Files that one blocking step of a listing reads.
const PAGE_FILES: usize = 1024;

impl External {
    /// Deletes the unfinished writes below `directory` of the objects that `is_selected` accepts, and returns their bytes.
    /// Nobody may be writing those objects. A bucket has no unfinished writes.
    pub async fn delete_unfinished(
        &self,
        directory: &'static str,
        is_selected: fn(&str) -> bool,
    ) -> Result<u64, ExternalError> {
        if !self.is_directory() {
            return Ok(0);
        }
        self.in_directory(move |_, folder| remove(folder, directory, is_selected)).await
    }

    /// Deletes the unfinished writes of these pieces, and the directories of the bodies that have nothing left.
    pub(super) async fn clean_up_after(&self, names: &[PieceName]) -> Result<(), ExternalError> {
        let mut bodies = BTreeMap::<_, HashSet<_>>::new();
        for name in names {
            bodies.entry(body_folder(name.placement)).or_default().insert(name.to_string());
        }
        let clean_up = move |_: &Path, folder: &Path| {
            for (body, pieces) in bodies {
                remove(folder, &body, |name| pieces.contains(name))?;
                // Fails, as intended, while the body has other pieces.
                let _ = fs::remove_dir(folder.join(body));
            }
            Ok(())
        };
        self.in_directory(clean_up).await
    }

    /// Lists the pieces below `directory` of the vault at `root`, with the unfinished ones.
    pub(super) fn list_directory(
        &self,
        root: &Path,
        directory: &str,
    ) -> BoxStream<'static, Result<ListedPiece, ExternalError>> {
        let names = files(&root.join(self.folder.as_ref()), directory);
        let pages = stream::try_unfold((self.clone(), Some(names)), |(this, names)| async move {
            let Some(mut names) = names else { return Ok(None) };
            let read = move |_: &Path, folder: &Path| {
                let pieces = names.by_ref().filter_map(|name| name.and_then(|name| piece(folder, &name)).transpose());
                let page = pieces.take(PAGE_FILES).collect::<io::Result<Vec<_>>>()?;
                Ok(((page.len() == PAGE_FILES).then_some(names), page))
            };
            let (rest, page) = this.in_directory(read).await?;
            Ok::<_, ExternalError>(Some((stream::iter(page).map(Ok), (this, rest))))
        });
        pages.try_flatten().boxed()
    }
}

/// The object that a file of this name was to become.
fn target(name: &str) -> Option<&str> {
    let (object, number) = name.rsplit_once('#')?;
    (!number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())).then_some(object)
}

fn piece(folder: &Path, name: &str) -> io::Result<Option<ListedPiece>> {
    match PieceName::parse(name) {
        Some(piece) => Ok(unless_gone(fs::metadata(folder.join(name)))?.map(|file| (piece, Some(file.len())))),
        None => Ok(target(name).and_then(PieceName::parse).map(|piece| (piece, None))),
    }
}

fn remove(folder: &Path, directory: &str, is_selected: impl Fn(&str) -> bool) -> io::Result<u64> {
    let mut removed_len = 0;
    for name in files(folder, directory) {
        let name = name?;
        if target(&name).is_some_and(&is_selected) {
            removed_len += unless_gone(remove_durably(&folder.join(name)))?.unwrap_or(0);
        }
    }
    Ok(removed_len)
}

fn remove_durably(file: &Path) -> io::Result<u64> {
    let len = fs::metadata(file)?.len();
    fs::remove_file(file)?;
    file.parent().map_or(Ok(()), |parent| fs::File::open(parent)?.sync_all())?;
    Ok(len)
}

/// The names of the files below `directory`, relative to `folder`. Only iterating blocks.
fn files(folder: &Path, directory: &str) -> impl Iterator<Item = io::Result<String>> + use<> {
    let folder = folder.to_owned();
    WalkDir::new(folder.join(directory)).follow_links(true).into_iter().filter_map(move |entry| {
        match unless_gone(entry.map_err(io::Error::from)) {
            Ok(entry) => {
                let file = entry.filter(|entry| entry.file_type().is_file())?;
                Some(Ok(file.path().strip_prefix(&folder).ok()?.to_str()?.to_owned()))
            }
            Err(error) => Some(Err(error)),
        }
    })
}

/// Other members rename and delete files at any time.
fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
