//! Reads at a timestamp.

use std::collections::HashMap;

use bytes::Bytes;

use super::attempts::Attempts;
use super::locks::{sort_errors, unexpected};
use super::wire::tikvpb::{BatchGetRequest, Pair, ScanRequest};
use super::{SNAPSHOT_AGE_MAX_MS, Tikv};
use crate::{Error, Scan, Timestamp};

impl Tikv {
    pub(super) async fn get_all(
        &self,
        keys: Vec<Bytes>,
        at: Timestamp,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let mut attempts = self.attempts();
        loop {
            let request = |keys: &[Bytes]| BatchGetRequest {
                keys: keys.to_vec(),
                version: at.0,
                ..BatchGetRequest::default()
            };
            let replies = self.regions.send_all(keys.clone(), request, &mut attempts).await?;
            let mut errors = Vec::new();
            let mut values = HashMap::new();
            for reply in replies {
                errors.extend(reply.error);
                for Pair { error, key, value } in reply.pairs {
                    match error {
                        Some(error) => errors.push(error),
                        None => drop(values.insert(key, value)),
                    }
                }
            }
            if errors.is_empty() {
                self.check_age(at)?;
                return Ok(keys.iter().map(|key| values.get(key).cloned()).collect());
            }
            self.settle(errors, &mut attempts).await?;
        }
    }

    pub(super) async fn scan_page(
        &self,
        scan: Scan,
        at: Timestamp,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let Scan { mut start, end, limit, keys_only } = scan;
        let mut attempts = self.attempts();
        let mut found: Vec<(Bytes, Bytes)> = Vec::new();
        while end.is_empty() || start < end {
            let remaining = limit - u32::try_from(found.len()).unwrap_or(limit);
            if remaining == 0 {
                break;
            }
            let request = |start_key, end_key| ScanRequest {
                start_key,
                end_key,
                limit: remaining,
                version: at.0,
                key_only: keys_only,
                ..ScanRequest::default()
            };
            let (reply, rest) =
                self.regions.send_first(&start, &end, request, &mut attempts).await?;
            let in_pairs = reply.pairs.iter().filter_map(|pair| pair.error.clone());
            let errors: Vec<_> = reply.error.into_iter().chain(in_pairs).collect();
            if !errors.is_empty() {
                self.settle(errors, &mut attempts).await?;
                continue;
            }
            found.extend(reply.pairs.into_iter().map(|Pair { key, value, .. }| {
                // Some stores return the values anyway.
                (key, if keys_only { Bytes::new() } else { value })
            }));
            let Some(rest) = rest else { break };
            start = rest;
        }
        self.check_age(at)?;
        Ok(found)
    }

    /// Rejects a finished read that the safe point may have passed: stores do not report that.
    fn check_age(&self, at: Timestamp) -> Result<(), Error> {
        if self.timestamps.age_ms(at) > SNAPSHOT_AGE_MAX_MS {
            return Err(Error::Unavailable { reason: "a read took over ten minutes".into() });
        }
        Ok(())
    }

    /// Resolves locks that prevent a read.
    async fn settle(
        &self,
        errors: Vec<super::wire::tikvpb::KeyError>,
        attempts: &mut Attempts,
    ) -> Result<(), Error> {
        let (locks, other) = sort_errors(errors);
        match other {
            Some(error) => Err(unexpected(&error)),
            None => self.resolve(locks, attempts).await,
        }
    }
}
