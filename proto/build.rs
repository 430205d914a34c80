//! Generates the gRPC types from the files in `proto/`.
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let json = "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default)]";
    tonic_prost_build::configure()
        .bytes(".")
        .skip_debug([".longspan.control.v1.Restream"])
        // Controllers and recordings store these.
        .message_attribute(".longspan.control.v1.Publication", json)
        .message_attribute(".longspan.control.v1.SeenPublication", json)
        .message_attribute(".longspan.control.v1.RecorderReport", json)
        .message_attribute(".longspan.control.v1.Decision", json)
        .message_attribute(".longspan.control.v1.ScheduledClass", json)
        .compile_protos(
            &["proto/control.proto", "proto/enrolment.proto"],
            &["proto"],
        )?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
