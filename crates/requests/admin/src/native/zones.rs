//! Key ranges (zones): the members that hold their read leases, and the home that coordinates their writes.

use access::RequestContext;
use api::cluster::{Leases, SetZone, Zone, Zones};
use http::StatusCode;
use s3s::{Body, S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use types::command::{Holders, PutZone};
use types::{Outcome, ReplicaId};

use super::keys::principal;
use super::members::refused;
use super::{NativeRoutes, document, json};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) fn list_zones(&self) -> S3Result<S3Response<Body>> {
        let node = &self.node;
        let rows = node.nodes().map_err(|error| error::read(&error))?;
        let name = |replica: ReplicaId| {
            let row = rows.iter().find(|row| row.node.member.replica == replica);
            row.map_or_else(|| replica.0.to_string(), |row| row.node.label.clone())
        };
        let zones = node.zones().map_err(|error| error::read(&error))?;
        let zones = zones.into_iter().map(|state| Zone {
            leases: match state.zone.holders {
                Holders::Nobody => Leases::Nobody,
                Holders::Everyone => Leases::Everyone,
                Holders::These(these) => Leases::These(these.into_iter().map(name).collect()),
            },
            home: state.zone.home.map(name),
            held: state.is_held,
            zone: state.zone.zone,
        });
        json(StatusCode::OK, &Zones { zones: zones.collect() })
    }

    pub(super) async fn put_zone(
        &self,
        context: &RequestContext,
        request: S3Request<Body>,
    ) -> S3Result<S3Response<Body>> {
        let policy: SetZone = document(context, ("key range policy", SMALL_DOCUMENT_LEN_MAX))?;
        let holders = match policy.leases {
            Leases::Nobody => Holders::Nobody,
            Leases::Everyone => Holders::Everyone,
            Leases::These(names) => {
                let mut these = names.iter().map(|name| self.node_named(name)).collect::<S3Result<Vec<_>>>()?;
                these.sort_unstable();
                these.dedup();
                Holders::These(these)
            }
            Leases::Other(_) => {
                return Err(s3_error!(
                    InvalidArgument,
                    "`leases` must be \"everyone\", \"nobody\" or a list of nodes."
                ));
            }
        };
        let home = policy.home.map(|home| self.node_named(&home)).transpose()?;
        let zone = PutZone { zone: policy.zone, holders, home };
        let put = self.node.put_zone(principal(&request), zone).await;
        match put.map_err(|error| refused(&error))? {
            Outcome::Refused(refusal) => Err(error::refusal(&refusal)),
            _ => self.list_zones(),
        }
    }
}
