//! Uploads an export to a tenant's own bucket, as one object.

use std::{fs::File, os::unix::fs::FileExt, path::Path};

use longspan_proto::{
    allow_list::AllowList,
    control::{ExportCopy, StoredExport},
};
use object_store::{Attribute, Attributes, ObjectStore};

use crate::{
    download::export_objects,
    s3,
    spool::blocking,
    storage::{StoreError, failed},
};

/// An upload that fails leaves neither the object nor its parts.
pub async fn upload(
    copy: &ExportCopy,
    file: &Path,
    export: &StoredExport,
) -> Result<(), StoreError> {
    let allowed = AllowList::parse(&copy.allow).map_err(StoreError::Failed)?;
    let bucket = s3::open(&copy.bucket.clone().unwrap_or_default(), Some(allowed))
        .map_err(StoreError::Failed)?;
    let key = object_store::path::Path::parse(&copy.key).map_err(|why| failed("write", &why))?;
    let kind = Attributes::from_iter([(Attribute::ContentType, "video/mp4")]);
    let unwritten = |why: object_store::Error| failed("write", &why);
    let mut upload = bucket
        .put_multipart_opts(&key, kind.into())
        .await
        .map_err(unwritten)?;
    let parts = async {
        for (_, place) in export_objects(export) {
            let (file, mut bytes) = (file.to_owned(), vec![0; (place.end - place.start) as usize]);
            let read = blocking(move || {
                File::open(file)?
                    .read_exact_at(&mut bytes, place.start)
                    .map(|()| bytes)
            });
            let bytes = read.await.map_err(|why| failed("read", &why))?;
            upload.put_part(bytes.into()).await.map_err(unwritten)?;
        }
        upload.complete().await.map(drop).map_err(unwritten)
    };
    let uploaded = parts.await;
    if uploaded.is_err() {
        let _ = upload.abort().await;
    }
    uploaded
}
