//! What `StartRoomCompositeEgress` asks for. Pure.

use http::Uri;
use livekit_protocol::{
    EncodedFileType, RoomCompositeEgressRequest, S3Upload, encoded_file_output::Output as Upload,
    room_composite_egress_request::Output,
};
use longspan_api::{RecordingStore, RecordingStoreRequest};
use longspan_proto::{ids::RoomName, livekit::room_sid, room_title::title_of, time::Utc};

use crate::stores;

/// As in S3, in bytes.
const MAX_KEY: usize = 1_024;

/// A bucket with its secret key.
type Destination = (RecordingStore, String);

/// The file's path, and its bucket.
#[expect(deprecated, reason = "older SDKs send it")]
pub(super) fn read(
    mut request: RoomCompositeEgressRequest,
    room: &RoomName,
    now_ms: u64,
) -> Result<(String, Option<Destination>), String> {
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
        Some(Upload::S3(s3)) => Some(destination(s3)?),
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

fn destination(s3: S3Upload) -> Result<Destination, String> {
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
