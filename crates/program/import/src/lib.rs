//! Copies buckets, object versions and users from another S3 store into Entangle. `docs/migrate.md` is the manual.
//!
//! An import keeps no state of its own. Every imported version records its origin in the cluster, so each run compares the source's
//! listing with those records and does what is missing. The cluster checks again, at execution, that no local write is affected.
//!
//! | module | job |
//! | --- | --- |
//! | `run` | the order of the steps, and the report |
//! | `source`, `store` | requests to the source and to the cluster; faults and retries |
//! | `survey` | what is read before the first write: the buckets, and the rights of the source's key |
//! | `fact`, `provenance` | the two conditions of a removal: confirmed absence, and the same source |
//! | `walk` | pairs each key of the source with its state in the cluster, and runs tasks on the pairs |
//! | `listing`, `cluster` | the two sides of those pairs |
//! | `plan` | what a pair needs; no IO |
//! | `sync`, `compare` | the tasks of the two passes |
//! | `copy`, `details`, `attributes` | the transfer of one version; its headers; its tags and locks |
//! | `settings`, [`identities`] | bucket settings; MinIO's users |
//! | `minio_policy` | the translation of MinIO's policies, for both |
//! | [`restore`] | a backup as the source |

mod attributes;
mod cluster;
mod compare;
mod copy;
mod details;
mod fact;
mod findings;
pub mod identities;
mod job;
mod listing;
mod minio_policy;
mod plan;
mod provenance;
pub mod restore;
mod run;
mod settings;
mod source;
mod store;
mod survey;
mod sync;
mod walk;

pub use findings::{EXAMPLES_MAX, Finding, Findings, Severity, Summary};
pub use job::{Comparison, Counts, Import, Mapping, MappingObserver, Options, Phase, Progress};
pub use run::{BucketReport, ImportError, Report, run};
pub use settings::Choices;
pub use source::{Profile, ProfileError, Source};
pub use store::Target;
