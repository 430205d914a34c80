//! Generates the gRPC types from the files in `proto/`.
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let json = "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default)]";
    let optional_text = r#"#[serde(skip_serializing_if = "String::is_empty")]"#;
    let optional_flag = r#"#[serde(skip_serializing_if = "std::ops::Not::not")]"#;
    tonic_prost_build::configure()
        .bytes(".")
        .skip_debug([".longspan.control.v1.Restream"])
        // Controllers and recordings store these.
        .message_attribute(".longspan.control.v1.Publication", json)
        .field_attribute(".longspan.control.v1.Publication.publisher", optional_text)
        .field_attribute(".longspan.control.v1.Publication.is_staff", optional_flag)
        .field_attribute(".longspan.control.v1.Publication.is_student", optional_flag)
        .message_attribute(".longspan.control.v1.People", json)
        .message_attribute(".longspan.control.v1.RecordingErasure", json)
        .message_attribute(".longspan.control.v1.SeenPublication", json)
        .message_attribute(".longspan.control.v1.RecorderReport", json)
        .message_attribute(".longspan.control.v1.Decision", json)
        .message_attribute(".longspan.control.v1.ScheduledClass", json)
        .message_attribute(".longspan.control.v1.ObjectLabels", json)
        .compile_protos(
            &["proto/control.proto", "proto/enrolment.proto"],
            &["proto"],
        )?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
