//! A gRPC server, and a client of member 1 with one connection. A publish is a unary call.
//!
//! The option `tls` encrypts the connection.

mod codec;

use bytes::Bytes;
use codec::{Sample, SampleCodec};
use rgroups_compare::{Args, System, host};
use std::convert::Infallible;
use std::fs;
use tonic::body::Body;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status};

const PORT: u16 = 7000;

struct Client(Channel);

impl Client {
    async fn send(&self, sample: Sample) -> bool {
        let mut grpc = tonic::client::Grpc::new(self.0.clone());
        let path = http::uri::PathAndQuery::from_static("/compare/Call");
        grpc.ready().await.is_ok()
            && grpc.unary(Request::new(sample), path, SampleCodec).await.is_ok()
    }
}

impl System for Client {
    async fn publish(&self, topic: usize, due: u64, data: Bytes) -> bool {
        self.send(Sample { topic: Some(topic as u8), due, data }).await
    }

    async fn call(&self, _rank: usize, data: Bytes) -> bool {
        self.send(Sample { topic: None, due: 0, data }).await
    }

    /// Fails, because a client has only one server.
    async fn publish_and_wait(&self, _data: Bytes) -> bool {
        false
    }
}

async fn handle(request: Request<Sample>) -> Result<Response<Sample>, Status> {
    let mut sample = request.into_inner();
    if let Some(topic) = sample.topic {
        rgroups_compare::record_message(topic.into(), sample.due);
        sample.data.clear();
    }
    Ok(Response::new(sample))
}

async fn dispatch(request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
    let mut grpc = tonic::server::Grpc::new(SampleCodec).max_decoding_message_size(usize::MAX);
    Ok(grpc.unary(tower::service_fn(handle), request).await)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse()?;
    let scheme = if args.has("tls") { "https" } else { "http" };
    let mut client = Channel::from_shared(format!("{scheme}://{}:{PORT}", host(1)))?;
    let mut server = Server::builder().tcp_nodelay(true);
    if args.has("tls") {
        let identity = Identity::from_pem(fs::read("cert.pem")?, fs::read("key.pem")?);
        server = server.tls_config(ServerTlsConfig::new().identity(identity))?;
        let authority = Certificate::from_pem(fs::read("ca.pem")?);
        client = client.tls_config(ClientTlsConfig::new().ca_certificate(authority))?;
    }
    tokio::spawn(server.serve((host(args.rank), PORT).into(), tower::service_fn(dispatch)));
    rgroups_compare::report_joined();
    rgroups_compare::serve(Client(client.connect_lazy()))
}
