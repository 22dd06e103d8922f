//! What each operation means: one test per rule of S3 that is easy to get wrong.

mod attributes;
mod autopilot;
mod buckets;
mod cluster;
mod conditions;
mod configuration;
mod copies;
mod encryption;
mod erasure;
mod facts;
mod forks;
mod forwarded;
mod imports;
mod lifecycle;
mod listing;
mod locks;
mod multipart;
mod notifications;
mod objects;
mod retained;
mod retries;
mod rules;
mod snapshots;
mod transactions;
mod versioning;
