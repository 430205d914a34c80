//! What `StartRoomCompositeEgress` asks for. Pure.

use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderName, HeaderValue, Uri};
use livekit_protocol::{
    EncodedFileType, RoomCompositeEgressRequest, S3Upload, encoded_file_output::Output as Upload,
    room_composite_egress_request::Output,
};
use longspan_api::{RecordingStore, RecordingStoreRequest};
use longspan_proto::{
    control::ObjectLabels, ids::RoomName, livekit::room_sid, room_title::title_of, time::Utc,
};

use crate::stores;

/// As in S3, in bytes.
const MAX_KEY: usize = 1_024;

/// An object's metadata, tags and `Content-Disposition` together, in bytes.
const MAX_LABELS: usize = 8_192;

/// The file's path, and its bucket.
#[expect(deprecated, reason = "older SDKs send it")]
pub(super) fn read(
    mut request: RoomCompositeEgressRequest,
    room: &RoomName,
    now_ms: u64,
) -> Result<(String, Option<S3Upload>), String> {
    let live =
        request.stream_outputs.len() + request.segment_outputs.len() + request.image_outputs.len();
    let file = match (request.file_outputs.pop(), request.output) {
        (Some(file), None | Some(Output::File(_))) | (None, Some(Output::File(file))) if live + request.file_outputs.len() == 0 => file,
        _ => return Err("Longspan composes a room only after its recording, as one file; for live output, restream or play a stream".into()),
    };
    let is_mp4 = matches!(
        file.file_type(),
        EncodedFileType::DefaultFiletype | EncodedFileType::Mp4
    );
    if !is_mp4
        || request.audio_only
        || request.video_only
        || !request.custom_base_url.is_empty()
        || !request.webhooks.is_empty()
    {
        return Err("the file is MP4 with audio and video; audio_only, video_only, custom_base_url and webhooks are not supported".into());
    }
    let destination = match file.output {
        None => None,
        Some(Upload::S3(s3)) => Some(s3),
        Some(_) => return Err("the upload must be s3; most clouds have an endpoint for it".into()),
    };
    Ok((key(&file.filepath, room, now_ms)?, destination))
}

/// With LiveKit's placeholders and defaults.
fn key(path: &str, room: &RoomName, now_ms: u64) -> Result<String, String> {
    let name = if path.is_empty() || path.ends_with('/') {
        "{room_name}-{time}"
    } else {
        ""
    };
    let time = format!("{:#}", Utc(now_ms)).replace([':', 'Z'], "");
    let key = format!(
        "{}{name}.mp4",
        path.trim_start_matches('/').trim_end_matches(".mp4")
    )
    .replace("{time}", time.split('.').next().unwrap_or_default())
    .replace("{utc}", &time.replace(['-', 'T', '.'], ""))
    .replace("{room_id}", &room_sid(&room.tenant, &room.room))
    .replace(
        "{room_name}",
        &title_of(&room.room).replace(|c: char| c == '/' || c.is_control(), "_"),
    );
    let is_valid = key.len() <= MAX_KEY
        && !key.contains(char::is_control)
        && key.split('/').all(|it| !["", ".", ".."].contains(&it));
    is_valid.then_some(key).ok_or_else(|| format!("filepath must have at most {MAX_KEY} bytes, and no control characters, //, . or .. as a folder"))
}

/// None if the request has none.
pub(super) fn labels(s3: &S3Upload) -> Result<Option<ObjectLabels>, String> {
    // S3 takes other text in the form of RFC 2047.
    let as_ascii = |(name, value): (&String, &String)| match value.is_ascii() {
        true => (name.clone(), value.clone()),
        false => (
            name.clone(),
            format!("=?UTF-8?B?{}?=", STANDARD.encode(value)),
        ),
    };
    let labels = ObjectLabels {
        metadata: s3.metadata.iter().map(as_ascii).collect(),
        tags: s3.tagging.clone(),
        content_disposition: s3.content_disposition.clone(),
    };
    let are_headers = (labels.metadata.values().chain([&s3.content_disposition]))
        .all(|it| HeaderValue::from_str(it).is_ok())
        && (s3.metadata.keys()).all(|it| it.parse::<HeaderName>().is_ok());
    match prost::Message::encoded_len(&labels) {
        0 => Ok(None),
        ..=MAX_LABELS if are_headers => Ok(Some(labels)),
        _ => Err(format!(
            "s3: metadata, tagging and content_disposition must be valid in HTTP headers, and have at most {MAX_LABELS} bytes together"
        )),
    }
}

/// The region in which to sign. `named`: the one that the bucket has named.
pub(super) fn region(s3: &S3Upload, named: Option<String>) -> Result<String, String> {
    let is_aws = s3.endpoint.trim().is_empty();
    match (s3.region.as_str(), named) {
        ("", Some(named)) => Ok(named),
        ("", None) if is_aws => Err(
            "s3: AWS names no region for this bucket; check its name, or give the region".into(),
        ),
        (given, Some(named)) if is_aws && given != named => {
            Err(format!("s3: the bucket is in {named}, not in {given}"))
        }
        (given, _) => Ok(given.to_owned()),
    }
}

/// The bucket, with its secret key. Every region of AWS outside China answers for the buckets of the others.
pub(super) fn destination(s3: S3Upload) -> Result<(RecordingStore, String), String> {
    if !s3.session_token.is_empty() || !s3.assume_role_arn.is_empty() || s3.proxy.is_some() {
        return Err("s3 needs an access key and a secret; session_token, assume_role_arn and proxy are not supported".into());
    }
    let region = if s3.region.is_empty() {
        "us-east-1".to_owned()
    } else {
        s3.region
    };
    let endpoint = match s3.endpoint.trim() {
        "" if region.starts_with("cn-") => format!("https://s3.{region}.amazonaws.com.cn"),
        "" => format!("https://s3.{region}.amazonaws.com"),
        url if url.parse::<Uri>().is_ok_and(|url| url.scheme().is_some()) => url.to_owned(),
        host => format!("https://{host}"),
    };
    // As in AWS's SDKs, the bucket is in the path if it cannot be in the host.
    let has_domain = endpoint.parse().is_ok_and(|uri| {
        let host = longspan_http::host(&uri);
        host.contains('.') && host.parse::<std::net::IpAddr>().is_err()
    });
    let request = RecordingStoreRequest {
        name: "egress".to_owned(),
        // "Unknown" (ISO 3166-1, user-assigned).
        country: "ZZ".to_owned(),
        virtual_hosted: has_domain && !s3.force_path_style && !s3.bucket.contains('.'),
        endpoint,
        bucket: s3.bucket,
        region: Some(region),
        access_key: s3.access_key,
        secret_key: s3.secret,
        ..RecordingStoreRequest::default()
    };
    Ok((
        stores::parse(&request).map_err(|why| format!("s3: {why}"))?,
        request.secret_key.trim().to_owned(),
    ))
}

#[cfg(test)]
mod tests {
    use longspan_proto::ids::Room;

    use super::*;

    #[test]
    fn a_rooms_title_stays_within_its_folder() {
        let room = RoomName {
            tenant: "school".parse().unwrap(),
            room: Room::titled("../{time}").unwrap(),
        };
        assert_eq!(
            key("/a/", &room, 1_500).unwrap(),
            "a/.._{time}-1970-01-01T000001.mp4"
        );
        assert_eq!(key("12:00.mp4", &room, 0).unwrap(), "12:00.mp4");
        assert!(key("a/../b", &room, 0).is_err());
    }

    #[test]
    fn a_bucket_names_its_region() {
        for (endpoint, given, named, expected) in [
            ("", "", Some("eu-west-1"), Some("eu-west-1")),
            ("", "", None, None),
            ("", "us-east-1", Some("eu-west-1"), None),
            ("", "cn-north-1", None, Some("cn-north-1")),
            ("minio", "", None, Some("")),
            ("r2.example", "auto", Some("enam"), Some("auto")),
        ] {
            let s3 = S3Upload {
                endpoint: endpoint.into(),
                region: given.into(),
                ..Default::default()
            };
            let found = region(&s3, named.map(String::from));
            assert_eq!(found.ok().as_deref(), expected, "{s3:?}");
        }
    }

    #[test]
    fn labels_stay_within_their_headers() {
        let with = |name: &str, value: &str| {
            labels(&S3Upload {
                metadata: [(name.into(), value.into())].into(),
                ..Default::default()
            })
        };
        assert_eq!(labels(&S3Upload::default()), Ok(None));
        let chinese = with("class", "数学").unwrap().unwrap();
        assert_eq!(chinese.metadata["class"], "=?UTF-8?B?5pWw5a2m?=");
        for (name, value) in [("a b", ""), ("a", "\r\nx: y"), ("a", &"x".repeat(9_000))] {
            assert!(with(name, value).is_err(), "{name}");
        }
    }

    #[test]
    fn a_bucket_is_in_the_host_only_of_a_domain() {
        let url_in = |endpoint: &str, region: &str| {
            let s3 = S3Upload {
                endpoint: endpoint.into(),
                region: region.into(),
                bucket: "b".into(),
                access_key: "a".into(),
                secret: "s".into(),
                ..Default::default()
            };
            let (settings, secret) = destination(s3).unwrap();
            stores::bucket_of(&settings, secret).url
        };
        let (url, china) = (|endpoint| url_in(endpoint, ""), url_in("", "cn-north-1"));
        assert_eq!(china, "https://b.s3.cn-north-1.amazonaws.com.cn");
        assert_eq!(url(""), "https://b.s3.us-east-1.amazonaws.com");
        assert_eq!(url("http://minio:9000"), "http://minio:9000/b");
        assert_eq!(url("192.0.2.1"), "https://192.0.2.1/b");
    }
}
