//! All pins in the order of their roots on the disk. Walking them in that order takes one seek for each file
//! instead of three.

use super::blocks::{BlockStore, PageNumber};
use super::pins::PinTable;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _};
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::types::PinMode;

/// Bytes of pins that are sorted at once: over half a million of them. Each round reads the index once.
const ROUND_BYTES: usize = 20 << 20;
/// Pins that are read, or handed out, at once.
const BATCH: usize = 1_000;

struct PinOrder {
    store: BlockStore,
    /// The last pin that was read from the table.
    after: Option<Cid>,
    /// The pins of this round, each a byte for its mode and then its CID.
    packed: Vec<u8>,
    /// The index page of each remaining pin's root, and where the pin is in `packed`.
    order: std::iter::Peekable<std::vec::IntoIter<(PageNumber, u32)>>,
}

/// Streams the pins in batches. It may yield pins that have since been removed, and miss ones added
/// meanwhile.
pub(super) fn pins_in_disk_order(store: &BlockStore) -> BoxStream<'static, Result<Vec<(Cid, PinMode)>>> {
    let pins = PinOrder {
        store: store.clone(),
        after: None,
        packed: Vec::new(),
        order: Vec::new().into_iter().peekable(),
    };
    let step =
        |mut pins: PinOrder| runtime::unblock(move || Ok(pins.next_batch()?.map(|batch| (batch, pins))));
    stream::try_unfold(pins, step).boxed()
}

impl PinOrder {
    fn pin_at(&self, start: u32) -> (Cid, PinMode) {
        let packed = &self.packed[start as usize..];
        let cid = Cid::read_bytes(&packed[1..]).expect("a CID was packed here");
        (cid, if packed[0] == 1 { PinMode::Direct } else { PinMode::Recursive })
    }

    fn begin_round(&mut self) -> Result<()> {
        let (table, mut starts) = (PinTable::new(self.store.clone()), Vec::new());
        self.packed.clear();
        while self.packed.len() < ROUND_BYTES {
            let page = table.page(self.after.as_ref(), BATCH)?;
            let Some((last, _)) = page.last() else { break };
            self.after = Some(*last);
            for (cid, mode) in page {
                starts.push(self.packed.len() as u32);
                self.packed.push(u8::from(mode == PinMode::Direct));
                self.packed.extend(cid.to_bytes());
            }
        }
        let roots = starts.into_iter().map(|start| (*self.pin_at(start).0.hash(), start));
        self.order = self.store.sort_by_page(roots)?.into_iter().peekable();
        Ok(())
    }

    fn next_batch(&mut self) -> Result<Option<Vec<(Cid, PinMode)>>> {
        if self.order.peek().is_none() {
            self.begin_round()?;
        }
        let Some(&(page, _)) = self.order.peek() else { return Ok(None) };
        self.store.load_page(page)?;
        let starts =
            Vec::from_iter(std::iter::from_fn(|| self.order.next_if(|(next, _)| *next == page)).take(BATCH));
        Ok(Some(starts.into_iter().map(|(_, start)| self.pin_at(start)).collect()))
    }
}
