//! Starts the watches of a process, each when it is first needed.
//!
//! Invariant: a process has at most one watch for each bucket, and one copy of each record. Every watch is vital.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use queue::{BucketName, Cancellations, Queue};
use runtime::{Shutdown, Tasks};

use crate::cache::Cache;
use crate::dispatch::Dispatcher;
use crate::{Directory, Erasures, Kind, Problems};

/// The records that this process follows. Make one for each process, and clone it for its services.
#[derive(Clone)]
pub struct Records(Arc<Shared>);

struct Shared {
    queue: Queue,
    tasks: Tasks,
    shutdown: Shutdown,
    /// The [`Directory`] of each kind.
    kinds: Mutex<HashMap<TypeId, Box<dyn Any + Send>>>,
    watches: Mutex<HashMap<BucketName, Arc<Mutex<Dispatcher>>>>,
    erasures: OnceLock<Erasures>,
    cancellations: OnceLock<Cancellations>,
    problems: Problems,
}

impl Records {
    /// Follows nothing yet. The watches run in `tasks`, which must outlive the services. `shutdown` is that of the
    /// services: it ends every wait for a bucket.
    pub fn new(queue: &Queue, tasks: &Tasks, shutdown: &Shutdown) -> Self {
        Self(Arc::new(Shared {
            queue: queue.clone(),
            tasks: tasks.clone(),
            shutdown: shutdown.clone(),
            kinds: Mutex::default(),
            watches: Mutex::default(),
            erasures: OnceLock::new(),
            cancellations: OnceLock::new(),
            problems: Problems::start(queue, tasks),
        }))
    }

    /// The queue that stores the records.
    pub fn queue(&self) -> &Queue {
        &self.0.queue
    }

    /// The problems that this process knows of.
    pub fn problems(&self) -> &Problems {
        &self.0.problems
    }

    /// All records of a kind, once they are loaded. They stay up to date. After the shutdown, some may be missing.
    pub async fn follow<K: Kind>(&self) -> Directory<K> {
        let directory = self.directory::<K>();
        self.load(directory.loaded()).await;
        directory
    }

    /// The tombstones of erased recipients, as [`follow`](Self::follow) returns records.
    pub async fn erasures(&self) -> Erasures {
        let Shared { queue, tasks, erasures, .. } = &*self.0;
        let known = self.follow().await;
        erasures.get_or_init(|| Erasures::start(known, queue, tasks)).clone()
    }

    /// The cancelled jobs, as [`follow`](Self::follow) returns records.
    pub async fn cancellations(&self) -> Cancellations {
        let Shared { queue, tasks, cancellations, .. } = &*self.0;
        let cancellations = cancellations.get_or_init(|| {
            let (cancellations, following) = queue.cancellations();
            tasks.spawn_until_shutdown("cancellations", following);
            cancellations
        });
        self.load(cancellations.loaded()).await;
        cancellations.clone()
    }

    /// Reads all records of a kind once, for a command that ends soon. Waits for as long as the queue does not respond.
    pub async fn read_once<K: Kind>(queue: &Queue) -> Directory<K> {
        let bucket = queue.bucket(K::BUCKET);
        let directory = Directory::<K>::new(bucket.clone());
        let mut dispatch = Dispatcher::new(K::BUCKET, Arc::<Cache<K>>::clone(&directory.cache));
        tokio::select! {
            () = directory.loaded() => {}
            () = bucket.follow(move |update| dispatch.apply(update)) => {}
        }
        directory
    }

    async fn load(&self, loaded: impl Future<Output = ()>) {
        let Shared { queue, shutdown, .. } = &*self.0;
        shutdown.token().run_until_cancelled(queue.set_up_during(loaded)).await;
    }

    fn directory<K: Kind>(&self) -> Directory<K> {
        let Shared { queue, tasks, kinds, watches, .. } = &*self.0;
        let mut kinds = kinds.lock();
        if let Some(known) =
            kinds.get(&TypeId::of::<K>()).and_then(|known| known.downcast_ref::<Directory<K>>())
        {
            return known.clone();
        }
        let bucket = queue.bucket(K::BUCKET);
        let directory = Directory::<K>::new(bucket.clone());
        let cache = Arc::clone(&directory.cache);
        match watches.lock().entry(K::BUCKET) {
            Entry::Occupied(watch) => watch.get().lock().add(cache),
            Entry::Vacant(place) => {
                let dispatch = Arc::clone(
                    place.insert(Arc::new(Mutex::new(Dispatcher::new(K::BUCKET, cache)))),
                );
                tasks.spawn_until_shutdown(
                    K::BUCKET.as_str(),
                    bucket.follow(move |update| dispatch.lock().apply(update)),
                );
            }
        }
        kinds.insert(TypeId::of::<K>(), Box::new(directory.clone()));
        directory
    }
}
