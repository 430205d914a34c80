//! Generates the gRPC types from the files in `proto/`.
fn main() -> Result<(), Box<dyn std::error::Error>> {
    tonic_prost_build::configure()
        .bytes(".")
        .skip_debug([".longspan.control.v1.Restream"])
        .compile_protos(
            &["proto/control.proto", "proto/enrolment.proto"],
            &["proto"],
        )?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
