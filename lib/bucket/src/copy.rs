//! The object in a tenant's own bucket to which an export is copied.

use std::{error::Error, iter};

use longspan_proto::{allow_list::AllowList, control::ExportCopy};
use object_store::{
    Attribute, Attributes, MultipartUpload, ObjectStore, PutMultipartOptions, RetryError, TagSet,
    path::Path,
};

/// Begins the upload of an MP4 file. The object exists only once it is completed.
pub async fn begin_copy(
    copy: &ExportCopy,
) -> Result<Box<dyn MultipartUpload>, Box<dyn Error + Send + Sync>> {
    let allowed = AllowList::parse(&copy.allow)?;
    let bucket = crate::open(&copy.bucket.clone().unwrap_or_default(), Some(allowed))?;
    let key = Path::parse(&copy.key)?;
    let labels = copy.labels.clone().unwrap_or_default();
    let mut attributes = Attributes::from_iter([(Attribute::ContentType, "video/mp4")]);
    for (name, value) in labels.metadata {
        attributes.insert(Attribute::Metadata(name.into()), value.into());
    }
    let mut tags = TagSet::default();
    for (name, value) in form_urlencoded::parse(labels.tags.as_bytes()) {
        tags.push(&name, &value);
    }
    if !labels.content_disposition.is_empty() {
        let value = labels.content_disposition.into();
        attributes.insert(Attribute::ContentDisposition, value);
    }
    let options = PutMultipartOptions {
        tags,
        ..attributes.into()
    };
    Ok(bucket.put_multipart_opts(&key, options).await?)
}

/// What the bucket has found wrong with a request. None: the failure may pass.
pub fn refusal(error: &(dyn Error + 'static)) -> Option<&'static str> {
    let mut causes = iter::successors(Some(error), |it| (*it).source());
    let status = causes.find_map(|it| it.downcast_ref::<RetryError>()?.status())?;
    match status.as_u16() {
        400 => Some("the bucket refuses the region, the path, the metadata or the tags"),
        401 | 403 => Some("the bucket does not let this access key and secret write the path"),
        404 | 405 => Some("the endpoint has no such bucket"),
        _ => None,
    }
}
