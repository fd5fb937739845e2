//! A disk of our own that can lose its power or run full: an ext4 file system in a file, behind a loop device. Needs root.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tempfile::TempDir;

/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`: from now on nothing reaches the device any more, the journal
/// included. What was not synced is lost as in a power cut.
const CUT: &str = "import fcntl,os,struct,sys\n\
    fd=os.open(sys.argv[1],os.O_RDONLY)\n\
    fcntl.ioctl(fd,(2<<30)|(4<<16)|(ord('X')<<8)|125,struct.pack('I',2))\n";

/// The order in which writes reach a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// File names may reach the disk before data that was written earlier, as with ext4's default
    /// mount options.
    Any,
    /// Writes keep their order.
    Kept,
}

/// A mounted disk. Dropped, it is unmounted and gone.
pub struct Disk {
    dir: TempDir,
    order: Order,
    pace: Pace,
}

/// How long a sync takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pace {
    /// Twice as long as on the underlying disk, because the image is synced too.
    Twice,
    /// About as long as on the underlying disk: synced data bypasses the page cache, and the image
    /// is not synced.
    AsBeneath,
}

impl Disk {
    /// Whether this process can create one.
    pub fn is_possible() -> bool {
        rustix::process::geteuid().is_root()
    }

    /// A new one of `size` bytes, mounted.
    pub fn new(size: u64, order: Order) -> anyhow::Result<Self> {
        Self::make(&std::env::temp_dir(), size, order, Pace::Twice)
    }

    /// A disk for measurements, in a file below `parent`. A sync takes about as long as on the
    /// underlying disk. Do not cut its power.
    pub fn fast_in(parent: &Path, size: u64, order: Order) -> anyhow::Result<Self> {
        Self::make(parent, size, order, Pace::AsBeneath)
    }

    fn make(parent: &Path, size: u64, order: Order, pace: Pace) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new()
            .prefix("postrider-disk-")
            // Postfix has users of its own.
            .permissions(fs::Permissions::from_mode(0o755))
            .tempdir_in(parent)
            .context("make a directory")?;
        let disk = Self { dir, order, pace };
        fs::create_dir(disk.mount_point()).context("make the mount point")?;
        disk.make_image(size)?;
        run(Command::new("mkfs.ext4").args(["-q", "-F", "-E", "nodiscard"]).arg(disk.image()))?;
        disk.mount()?;
        Ok(disk)
    }

    /// The directory for files on this disk.
    pub fn store(&self) -> PathBuf {
        self.mount_point().join("store")
    }

    /// Flushes all writes to the disk.
    pub fn sync(&self) -> anyhow::Result<()> {
        run(Command::new("sync").arg("-f").arg(self.mount_point()))
    }

    /// Fills the disk completely, as another program might. A second call fills the space freed
    /// since.
    pub fn fill(&self) -> anyhow::Result<()> {
        let mut file = File::options()
            .append(true)
            .create(true)
            .open(self.ballast())
            .context("make a file to fill the disk")?;
        for piece in [1 << 20, 4 << 10, 1] {
            let zeros = vec![0; piece];
            loop {
                match file.write_all(&zeros) {
                    Ok(()) => {}
                    Err(error) if error.kind() == ErrorKind::StorageFull => break,
                    Err(error) => return Err(error).context("fill the disk"),
                }
            }
        }
        file.sync_all().context("fill the disk")
    }

    /// Removes what [`fill`](Self::fill) wrote.
    pub fn make_room(&self) -> anyhow::Result<()> {
        fs::remove_file(self.ballast()).context("make room on the disk")
    }

    /// Cuts the power.
    pub fn cut(&self) -> anyhow::Result<()> {
        run(Command::new("python3").args(["-c", CUT]).arg(self.mount_point()))
    }

    /// Restores the power. The disk holds only what had reached it. No file on it may be open.
    pub fn restore(&self) -> anyhow::Result<()> {
        self.unmount()?;
        self.mount()
    }

    fn make_image(&self, size: u64) -> anyhow::Result<()> {
        match self.pace {
            Pace::Twice => {
                run(Command::new("truncate").args(["-s", &size.to_string()]).arg(self.image()))
            }
            // Allocate the whole image now, so that later writes need no allocation.
            Pace::AsBeneath => run(Command::new("dd")
                .args(["if=/dev/zero", "bs=4M", "oflag=direct", "iflag=count_bytes"])
                .arg(format!("count={size}"))
                .arg(format!("of={}", self.image().display()))),
        }
    }

    fn mount(&self) -> anyhow::Result<()> {
        let device = answer(
            Command::new("losetup").args(["--find", "--show", "--nooverlap"]).arg(self.image()),
        )?;
        let mounted = self.mount_device(&device);
        // A mounted device is detached once it is unmounted.
        run(Command::new("losetup").args(["--detach", &device]))?;
        mounted?;
        fs::create_dir_all(self.store()).context("make the store")
    }

    fn mount_device(&self, device: &str) -> anyhow::Result<()> {
        let mut options = vec!["relatime"];
        if self.order == Order::Kept {
            options.push("nodelalloc");
        }
        if self.pace == Pace::AsBeneath {
            run(Command::new("losetup").args(["--direct-io=on", device]))?;
            options.push("nobarrier");
        }
        run(Command::new("mount").args(["-o", &options.join(","), device]).arg(self.mount_point()))
    }

    fn unmount(&self) -> anyhow::Result<()> {
        let mut unmounted = run(Command::new("umount").arg(self.mount_point()));
        for _ in 0..50 {
            if unmounted.is_ok() {
                break;
            }
            std::thread::sleep(Duration::from_millis(100));
            unmounted = run(Command::new("umount").arg(self.mount_point()));
        }
        unmounted
    }

    fn image(&self) -> PathBuf {
        self.dir.path().join("image")
    }

    fn ballast(&self) -> PathBuf {
        self.mount_point().join("ballast")
    }

    fn mount_point(&self) -> PathBuf {
        self.dir.path().join("disk")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(error) = self.unmount() {
            eprintln!("{}: {error:#}", self.dir.path().display());
        }
    }
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    answer(command).map(drop)
}

/// Runs a command that must succeed, and returns its output.
fn answer(command: &mut Command) -> anyhow::Result<String> {
    let program = Path::new(command.get_program()).display().to_string();
    let output = command.output();
    let output = output.with_context(|| format!("run {program}"))?;
    ensure!(
        output.status.success(),
        "{program}: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
