//! A link between a browser and an edge's UDP port that carries a given number of bits a second towards the browser.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    net::UdpSocket,
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until},
};

/// What waits longer than this is dropped, as by the queue of a router.
const QUEUE: Duration = Duration::from_millis(300);

/// Runs until it is dropped.
pub struct SlowLink {
    pub address: SocketAddr,
    bits_per_s: Arc<AtomicU64>,
    _tasks: JoinSet<()>,
}

impl SlowLink {
    /// For one browser.
    pub async fn start(edge: SocketAddr, bits_per_s: u64) -> SlowLink {
        let bind = || UdpSocket::bind("127.0.0.1:0");
        let near = Arc::new(bind().await.expect("a free port"));
        let far = Arc::new(bind().await.expect("a free port"));
        far.connect(edge).await.expect("the edge's address");
        let address = near.local_addr().expect("bound");
        let bits_per_s = Arc::new(AtomicU64::new(bits_per_s));
        let (queue, mut waiting) = mpsc::unbounded_channel::<(Instant, Vec<u8>, SocketAddr)>();
        let mut tasks = JoinSet::new();

        let browser = Arc::new(std::sync::Mutex::new(None));
        let (from, to, known) = (near.clone(), far.clone(), browser.clone());
        tasks.spawn(async move {
            let mut datagram = vec![0; 2_000];
            while let Ok((len, address)) = from.recv_from(&mut datagram).await {
                *known.lock().expect("no panic") = Some(address);
                let _ = to.send(&datagram[..len]).await;
            }
        });
        let rate = bits_per_s.clone();
        tasks.spawn(async move {
            let mut datagram = vec![0; 2_000];
            let mut free = Instant::now();
            loop {
                let Ok(len) = far.recv(&mut datagram).await else {
                    continue; // the edge's port is closed
                };
                let now = Instant::now();
                let address = *browser.lock().expect("no panic");
                let Some(address) = address.filter(|_| free < now + QUEUE) else {
                    continue;
                };
                let bits = len as f64 * 8.0;
                let takes = Duration::from_secs_f64(bits / rate.load(Ordering::Relaxed) as f64);
                free = free.max(now) + takes;
                let _ = queue.send((free, datagram[..len].to_vec(), address));
            }
        });
        tasks.spawn(async move {
            while let Some((at, datagram, address)) = waiting.recv().await {
                sleep_until(at).await;
                let _ = near.send_to(&datagram, address).await;
            }
        });
        SlowLink {
            address,
            bits_per_s,
            _tasks: tasks,
        }
    }

    pub fn set_bits_per_s(&self, bits_per_s: u64) {
        self.bits_per_s.store(bits_per_s, Ordering::Relaxed);
    }
}
