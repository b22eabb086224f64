//! Reads at a timestamp.

use std::collections::HashMap;

use bytes::Bytes;

use super::Tikv;
use super::attempts::Attempts;
use super::locks::{sort_errors, unexpected};
use super::regions::Refusal;
use super::wire::tikvpb::{BatchGetRequest, Pair, ScanRequest};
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
            let wanted = limit - u32::try_from(found.len()).unwrap_or(limit);
            if wanted == 0 {
                break;
            }
            let region = self.regions.find(&start, &mut attempts).await?;
            let region_end = region.end();
            let is_last = region_end.is_empty() || (!end.is_empty() && end <= region_end);
            let request = ScanRequest {
                start_key: start.clone(),
                end_key: if is_last { end.clone() } else { region_end.clone() },
                limit: wanted,
                version: at.0,
                key_only: keys_only,
                ..ScanRequest::default()
            };
            let reply = match self.regions.send(&region, request, &attempts).await {
                Ok(reply) => reply,
                Err(refusal @ Refusal::TooLarge) => return Err(refusal.into()),
                Err(refusal) => {
                    attempts.pause(refusal).await?;
                    continue;
                }
            };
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
            if is_last {
                break;
            }
            start = region_end;
        }
        Ok(found)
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
