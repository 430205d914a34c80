//! Replaces the crate of the same name with the part of its interface that our build scripts and etcd-client's use.
//!
//! The original needs `protoc` in `PATH` or `PROTOC`. A package cannot set either for the build script of a dependency:
//! `cargo install --git` ignores `.cargo/config.toml`. This one runs the binary from `protoc-bin-vendored`.

use std::{env, io, path::Path};

use proc_macro2::TokenStream;
use prost_build::{Config, ServiceGenerator};
use tonic_build::CodeGenBuilder;

/// Generates messages, gRPC clients and gRPC servers in `OUT_DIR`.
pub struct Builder {
    config: Config,
    build_server: bool,
}

/// A builder with the default settings.
pub fn configure() -> Builder {
    let mut config = Config::new();
    config.type_attribute(".", r#"#[allow(clippy::all, reason = "generated code")]"#);
    // On a platform without a vendored binary, prost-build searches `PATH`.
    if let (None, Ok(protoc)) = (
        env::var_os("PROTOC"),
        protoc_bin_vendored::protoc_bin_path(),
    ) {
        config.protoc_executable(protoc);
    }
    Builder {
        config,
        build_server: true,
    }
}

impl Builder {
    /// Whether to generate servers.
    pub fn build_server(mut self, enable: bool) -> Builder {
        self.build_server = enable;
        self
    }

    /// Uses `Bytes` for the `bytes` fields below this Protobuf path.
    pub fn bytes(mut self, path: &str) -> Builder {
        self.config.bytes([path]);
        self
    }

    /// Derives no `Debug` for the messages at these Protobuf paths.
    pub fn skip_debug(mut self, paths: impl IntoIterator<Item = impl AsRef<str>>) -> Builder {
        self.config.skip_debug(paths);
        self
    }

    /// Adds an attribute to the messages at this Protobuf path.
    pub fn message_attribute(mut self, path: &str, attribute: &str) -> Builder {
        self.config.message_attribute(path, attribute);
        self
    }

    /// Adds an attribute to the field at this Protobuf path.
    pub fn field_attribute(mut self, path: &str, attribute: &str) -> Builder {
        self.config.field_attribute(path, attribute);
        self
    }

    /// Generates the code for these files.
    pub fn compile_protos<P: AsRef<Path>>(
        mut self,
        protos: &[P],
        includes: &[P],
    ) -> io::Result<()> {
        let build_server = self.build_server;
        self.config
            .service_generator(Box::new(Generator { build_server }))
            .compile_protos(protos, includes)
    }
}

struct Generator {
    build_server: bool,
}

impl ServiceGenerator for Generator {
    fn generate(&mut self, mut service: prost_build::Service, code: &mut String) {
        let methods = service.methods.drain(..).map(Method).collect();
        let (service, builder) = (Service(service, methods), CodeGenBuilder::new());
        code.push_str(&builder.generate_client(&service, "super").to_string());
        if self.build_server {
            code.push_str(&builder.generate_server(&service, "super").to_string());
        }
    }
}

struct Service(prost_build::Service, Vec<Method>);

impl tonic_build::Service for Service {
    type Comment = String;
    type Method = Method;

    fn name(&self) -> &str {
        &self.0.name
    }

    fn package(&self) -> &str {
        &self.0.package
    }

    fn identifier(&self) -> &str {
        &self.0.proto_name
    }

    fn methods(&self) -> &[Method] {
        &self.1
    }

    fn comment(&self) -> &[String] {
        &self.0.comments.leading
    }
}

struct Method(prost_build::Method);

impl tonic_build::Method for Method {
    type Comment = String;

    fn name(&self) -> &str {
        &self.0.name
    }

    fn identifier(&self) -> &str {
        &self.0.proto_name
    }

    fn codec_path(&self) -> &str {
        "tonic_prost::ProstCodec"
    }

    fn client_streaming(&self) -> bool {
        self.0.client_streaming
    }

    fn server_streaming(&self) -> bool {
        self.0.server_streaming
    }

    fn comment(&self) -> &[String] {
        &self.0.comments.leading
    }

    /// Protobuf's well-known types are not supported as requests or responses.
    fn request_response_name(&self, module: &str, _: bool) -> (TokenStream, TokenStream) {
        let path = |name| format!("{module}::{name}").parse().expect("a Rust path");
        (path(&self.0.input_type), path(&self.0.output_type))
    }
}
