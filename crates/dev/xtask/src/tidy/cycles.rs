//! The modules of the request-handling crates, and those of `mesh::links`, `node::blobs` and each directory of `catalog`, import each
//! other without a cycle.
//!
//! Unlike the layers of `node`, their order is not listed: any order in which imports point one way is accepted. Imports are read as in
//! `layers.rs`, and a re-export in the root module is refused for the same reason: it hides where an item comes from.

use std::collections::{BTreeMap, BTreeSet};

use super::layers::{CATALOG_SOURCES, module_of, references};
use super::tokens::tokens;
use super::{Finding, Tree};

/// A crate's directory, and the module in it whose children are checked.
const SCOPES: [(&str, &[&str]); 10] = [
    ("requests/serving", &[]),
    ("requests/s3wire", &[]),
    ("requests/access", &[]),
    ("requests/s3", &[]),
    ("requests/admin", &[]),
    ("requests/gateway", &[]),
    ("requests/frontend", &[]),
    ("replica/recovery", &[]),
    ("replica/mesh", &["links"]),
    ("replica/node", &["blobs"]),
];

/// For each module, the modules that it imports, each with the file and line of one such import.
type Imports<'a> = BTreeMap<&'a str, BTreeMap<&'a str, (&'a str, usize)>>;

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    let catalog: Vec<_> = tree.ending(".rs").filter_map(|(file, _)| module_of(file, CATALOG_SOURCES)).collect();
    // The top level of `catalog` has layers instead.
    let parents: BTreeSet<_> = catalog.iter().flat_map(|module| (1..module.len()).map(|len| &module[..len])).collect();
    for (name, root) in parents.into_iter().map(|parent| ("cores/catalog", parent)).chain(SCOPES) {
        let imports = read_imports(tree, &format!("crates/{name}/src/"), root, &mut findings);
        for (&module, used) in &imports {
            for (&used, &(file, line)) in used {
                if let Some(back) = route(&imports, used, module, &mut BTreeSet::new()) {
                    findings.push(Finding::error(file, line, format!("import cycle: {module} -> {back}")));
                }
            }
        }
    }
    findings
}

fn read_imports<'a>(tree: &'a Tree, sources: &str, root: &[&'a str], findings: &mut Vec<Finding>) -> Imports<'a> {
    let files: Vec<_> = tree
        .ending(".rs")
        .filter_map(|(file, text)| {
            let module = module_of(file, sources)?;
            let child = *module.strip_prefix(root)?.first()?;
            Some((file, text, module, child))
        })
        .collect();
    let mut imports: Imports<'a> = files.iter().map(|(.., child)| (*child, BTreeMap::new())).collect();
    for (file, text, module, own) in files {
        for (line, path) in references(&tokens(text), &module) {
            let Some(inside) = path.strip_prefix(root) else { continue };
            match inside.first().filter(|used| imports.contains_key(*used)) {
                Some(&used) if used == own => {}
                Some(&used) => drop(imports.entry(own).or_default().insert(used, (file, line))),
                None => {
                    let path = [&["crate"], &path[..]].concat().join("::");
                    let text = format!("`{path}` names no module: import the item from the module that defines it");
                    findings.push(Finding::error(file, line, text));
                }
            }
        }
    }
    imports
}

/// A chain of imports from `from` to `to`, written as `from -> ... -> to`.
fn route<'a>(imports: &Imports<'a>, from: &'a str, to: &str, visited: &mut BTreeSet<&'a str>) -> Option<String> {
    if from == to {
        return Some(to.to_owned());
    }
    if !visited.insert(from) {
        return None;
    }
    let rest = imports.get(from)?.keys().find_map(|next| route(imports, next, to, visited))?;
    Some(format!("{from} -> {rest}"))
}
