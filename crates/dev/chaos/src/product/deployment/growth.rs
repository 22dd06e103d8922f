//! Makes the root group a grown cluster, with the recipe that other tests use too.

use std::path::PathBuf;

use anyhow::Result;
use client::Client;
use testkit::grown::Recipe;

use super::{Deployment, ROOT};
use crate::product::model::access::ADMIN;
use crate::product::model::verdict::{Check, Checked};
use crate::rig::node::Node;

/// The state store keeps overwritten rows until it compacts them, and the model expects writes to succeed meanwhile.
const RECIPE: Recipe = Recipe { free_len: 192 << 20, ..Recipe::SCALED };

impl Deployment {
    /// Gives all nodes the recipe's settings. Call it before the first node starts.
    pub(crate) fn prepare_growth(&mut self) -> Result<()> {
        self.make.environment.extend(RECIPE.settings_for(&self.make.binary)?);
        // The launcher that delays flushes also provides the volumes.
        self.make.can_delay_flushes = true;
        Ok(())
    }

    /// Writes the recipe's objects, and then limits the volumes of the present members and the links of all nodes.
    pub(crate) fn fill_to_recipe(&mut self) -> Result<()> {
        let data = |node: &Node| node.folder().join(node.name());
        let clients = self.members.iter().map(|member| self.clients.get(&member.node.endpoint(), ADMIN));
        let clients = clients.collect::<Result<Vec<_>>>()?;
        let directories: Vec<PathBuf> = self.members.iter().map(|member| data(&member.node)).collect();
        self.trace("  the cluster grows");
        self.host.runtime.block_on(RECIPE.grow(&clients, &directories))?;
        self.trace("  the cluster has grown");
        for node in self.members.iter().map(|member| &member.node) {
            RECIPE
                .fit_volumes(&node.flushes().volumes(), &Vec::from_iter([data(node)].into_iter().chain(node.disks())));
        }
        self.network.narrow_all(Some(RECIPE.link_bits_per_second));
        Ok(())
    }

    /// Calls `action` while no link is narrow.
    pub(crate) fn with_wide_links<T>(&mut self, action: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.network.narrow_all(None);
        let result = action(self);
        self.network.narrow_all(before);
        result
    }

    pub(crate) fn check_grown_objects(&mut self) -> Result<Checked> {
        let client = self.root_client()?;
        let read = self.with_wide_links(|this| this.host.runtime.block_on(RECIPE.check(&client)));
        Ok(read.map_err(|error| {
            Check::Durability.violation("an object of the grown cluster is gone", format!("{error:#}"))
        }))
    }

    pub(crate) fn delete_grown_objects(&mut self) -> Result<()> {
        let client = self.root_client()?;
        self.host.runtime.block_on(RECIPE.delete(&client))
    }

    fn root_client(&mut self) -> Result<Client> {
        let endpoint = self.members[self.serving_in(ROOT)?].node.endpoint();
        self.clients.get(&endpoint, ADMIN)
    }
}
