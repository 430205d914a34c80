//! LiveKit's Egress: a room's file is a recording and its export, with a copy in the bucket that the request names.

mod info;
mod request;
mod trial;

use livekit_protocol::{
    EgressInfo, ListEgressRequest, ListEgressResponse, RoomCompositeEgressRequest, S3Upload,
    StopEgressRequest,
};
use longspan_clock::unix_ms;
use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{
    control::{Bucket, ExportCopy},
    ids::{Room, RoomName, Tenant},
};
use longspan_store::{Author, Table, archive::Query};

use self::info::PREFIX;
use super::{
    Recordings, exporting,
    recording::{Egress, Export, Recording},
};
use crate::{Error, jobs::WORKING, stores, vault::Cipher};

/// `ListEgress` has those of the last day, in ms, and at most so many.
const LISTED_MS: u64 = 24 * 3_600_000;
const MAX_LISTED: usize = 1_000;

fn outside_residency() -> String {
    "the room has a residency, so the bucket must have the endpoint and region of a recording store within it".into()
}

impl Recordings {
    pub(crate) async fn start_egress(
        &self,
        room: &RoomName,
        request: RoomCompositeEgressRequest,
        author: &Author,
    ) -> Result<EgressInfo, Error> {
        let (key, s3) = request::read(request, room, unix_ms()).map_err(Error::Invalid)?;
        let egress = match s3 {
            Some(s3) => self.egress_to(room, key, s3).await?,
            None => Egress {
                key,
                ..Egress::default()
            },
        };
        let id = self.start_for(room, author, Some(&egress)).await?;
        self.egress(&room.tenant, &id).await
    }

    /// One with a bucket, which is tried.
    async fn egress_to(
        &self,
        room: &RoomName,
        key: String,
        mut s3: S3Upload,
    ) -> Result<Egress, Error> {
        let outbound = &self.cx.settings.outbound;
        let labels = request::labels(&s3).map_err(Error::Invalid)?;
        let (guess, _) = request::destination(s3.clone()).map_err(Error::Invalid)?;
        let url = stores::bucket_of(&guess, String::new()).url;
        let named = trial::region_of(outbound, &url).await;
        s3.region = request::region(&s3, named).map_err(Error::Invalid)?;
        let (settings, secret_key) = request::destination(s3).map_err(Error::Invalid)?;
        let it = stores::bucket_of(&settings, secret_key);
        let uri = (it.url.parse()).map_err(|why| Error::Invalid(format!("invalid URL: {why}")))?;
        outbound.check_for_edges(longspan_http::host(&uri)).await?;
        let alike = self.stores.list().await?.into_iter().find(|store| {
            (&store.endpoint, &store.region) == (&settings.endpoint, &it.region)
                && (store.tenant.as_ref()).is_none_or(|own| **own == *room.tenant)
        });
        let country = alike.map(|store| store.country).unwrap_or_default();
        // The path and the labels may name people.
        if !self.cx.backbone.activity(room).await?.allows(&country) {
            return Err(Error::Refused(outside_residency()));
        }
        let credentials = serde_json::json!([it.name, it.region, it.access_key, it.secret_key]);
        let egress = Egress {
            key,
            url: it.url.clone(),
            country,
            credentials: Some(self.cx.cipher().await?.seal(&credentials.to_string())?),
            labels,
            outcome: None,
        };
        trial::upload(&self.copy_to(it, &egress)).await?;
        Ok(egress)
    }

    fn copy_to(&self, bucket: Bucket, egress: &Egress) -> ExportCopy {
        ExportCopy {
            bucket: Some(bucket),
            key: egress.key.clone(),
            allow: self.cx.settings.outbound.allowed().entries(),
            labels: egress.labels.clone(),
        }
    }

    /// Requests the export of a running recording.
    pub(super) fn add_egress(
        &self,
        all: &Table<Recording>,
        recording: &mut Recording,
        room: &RoomActivity,
        egress: &Egress,
    ) -> Result<(), Error> {
        let quota = self.tenants.quotas(&recording.tenant)?.exports;
        let refusal = if recording.progress.egress.is_some() {
            Some("the room has an active Egress already".into())
        } else if !egress.url.is_empty() && !room.allows(&egress.country) {
            Some(outside_residency())
        } else if let Some(why) = exporting::refusal(all, &recording.tenant, quota) {
            Some(why)
        } else {
            self.board
                .edges(|edges| recording.lacks_exporter(room, edges))
        };
        refusal.map_or(Ok(()), |why| Err(Error::Refused(why)))?;
        recording.progress.egress = Some(egress.clone().into());
        recording.progress.export = Some(Export {
            requested_ms: unix_ms(),
            ..Export::default()
        });
        Ok(())
    }

    pub(crate) async fn stop_egress(
        &self,
        tenant: &Tenant,
        request: StopEgressRequest,
        author: &Author,
    ) -> Result<EgressInfo, Error> {
        let id = request.egress_id.trim_start_matches(PREFIX);
        let found = self.find(id, Some(tenant)).await?;
        if found
            .progress
            .egress
            .as_ref()
            .is_none_or(|it| it.outcome.is_some())
        {
            return Err(Error::Refused(format!(
                "{PREFIX}{id} is not an active Egress"
            )));
        } else if found.progress.ended_ms == 0 {
            self.stop(&found.name(), author).await?;
        }
        self.egress(tenant, id).await
    }

    pub(crate) async fn list_egress(
        &self,
        tenant: &Tenant,
        request: ListEgressRequest,
    ) -> Result<ListEgressResponse, Error> {
        let items = if request.egress_id.is_empty() {
            let room = (!request.room_name.is_empty()).then(|| Room::titled(&request.room_name));
            let room = room
                .transpose()
                .map_err(|why| Error::Invalid(why.to_string()))?;
            let query = Query {
                room: room.map(String::from).unwrap_or_default(),
                from_ms: (!request.active).then(|| unix_ms().saturating_sub(LISTED_MS)),
                ..Query::of(Some(tenant), None)
            };
            let found = match request.active {
                true => Vec::from_iter(
                    self.all
                        .read()
                        .await?
                        .find(WORKING)
                        .map(|(id, it)| (id.clone(), it.clone()))
                        .filter(|(id, it)| {
                            super::matches(&query, id, it)
                                && it
                                    .progress
                                    .egress
                                    .as_ref()
                                    .is_some_and(|it| it.outcome.is_none())
                        }),
                ),
                false => {
                    self.all
                        .list(query, MAX_LISTED, |it: &Recording| {
                            it.progress.egress.is_some()
                        })
                        .await?
                }
            };
            found
                .iter()
                .filter_map(|(_, it)| it.egress_info())
                .collect()
        } else {
            vec![
                self.egress(tenant, request.egress_id.trim_start_matches(PREFIX))
                    .await?,
            ]
        };
        Ok(ListEgressResponse {
            items,
            next_page_token: None,
        })
    }

    async fn egress(&self, tenant: &Tenant, id: &str) -> Result<EgressInfo, Error> {
        self.find(id, Some(tenant))
            .await?
            .egress_info()
            .ok_or_else(|| super::not_found(id))
    }

    /// Where an export is to be copied, if anywhere. None while its credentials cannot be decrypted.
    pub(super) fn export_copy(
        &self,
        recording: &Recording,
        cipher: Option<&Cipher>,
    ) -> Option<Option<ExportCopy>> {
        let egress = recording.progress.egress.as_deref();
        let Some((egress, sealed)) = egress.and_then(|it| Some((it, it.credentials.as_ref()?)))
        else {
            return Some(None);
        };
        let [name, region, access_key, secret_key]: [String; 4] =
            serde_json::from_str(&cipher?.reveal(sealed).ok()?).ok()?;
        let bucket = Bucket {
            url: egress.url.clone(),
            name,
            region,
            access_key,
            secret_key,
            prefix: String::new(),
        };
        Some(Some(self.copy_to(bucket, egress)))
    }
}

impl Recording {
    /// Follows a step of its export, which fails if a new residency excludes the bucket.
    pub(super) fn advance_egress(&mut self, room: &RoomActivity, export: &mut Export) {
        let Some(egress) = self
            .progress
            .egress
            .as_mut()
            .filter(|it| it.outcome.is_none())
        else {
            return;
        };
        if export.worker.is_some() && !egress.url.is_empty() && !room.allows(&egress.country) {
            (export.worker, export.failure) = (None, Some(outside_residency()));
        }
        egress.outcome = match (export.bytes, &export.failure) {
            (0, None) => return,
            (0, Some(why)) => Some(Err(self.progress.failure.as_ref().unwrap_or(why).clone())),
            (bytes, _) => Some(Ok(bytes)),
        };
        (egress.credentials, egress.labels) = (None, None);
    }
}
