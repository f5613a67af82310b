//! A cache of small blocks for each thread of the event loop and the pool, in front of the static
//! executables' allocator.
//!
//! That allocator takes one lock for every call, and a request makes hundreds of calls ([decision 17]). The
//! cache keeps freed blocks by size and hands them out again without any lock. Other threads have none,
//! because a global allocator cannot clean up after a thread.
//!
//! [decision 17]: ../../docs/design/decisions/0017-allocator.md

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr::{self, NonNull};

/// Blocks are aligned as `malloc` aligns them.
const ALIGN: usize = 2 * size_of::<usize>();
/// Sizes are 8, 24, 40 and so on, which the allocator's header pads to a multiple of this.
const STEP: usize = 16;
const SMALLEST: usize = 8;
const CLASSES: usize = 65;
/// Bytes that a thread keeps of each size, at most.
const KEPT: usize = 8 << 10;

/// Free blocks of one size. Each holds the address of the next.
struct FreeList {
    first: Cell<*mut u8>,
    bytes: Cell<usize>,
}

struct ThreadCache {
    is_on: Cell<bool>,
    lists: [FreeList; CLASSES],
}

thread_local! {
    // Constant and without a destructor, so using it never allocates.
    static CACHE: ThreadCache = const {
        ThreadCache {
            is_on: Cell::new(false),
            lists: [const { FreeList { first: Cell::new(ptr::null_mut()), bytes: Cell::new(0) } }; CLASSES],
        }
    };
}

/// Gives this thread a cache while it does this work.
pub(super) fn with_cache(work: impl FnOnce()) {
    CACHE.with(|cache| cache.is_on.set(true));
    work();
    CACHE.with(|cache| cache.is_on.set(false));
    for class in (0..CLASSES).map(SizeClass) {
        while let Some(block) = class.take() {
            // SAFETY: blocks get into a cache only through the global allocator, with the layout of their
            // class.
            unsafe { std::alloc::dealloc(block.as_ptr(), class.layout()) };
        }
    }
}

/// A block size. Even threads without a cache round up to it, since another thread may free the block.
#[derive(Clone, Copy, PartialEq, Eq)]
struct SizeClass(usize);

impl SizeClass {
    fn of(layout: Layout) -> Option<SizeClass> {
        let class = layout.size().saturating_sub(SMALLEST).div_ceil(STEP);
        (class < CLASSES && layout.align() <= ALIGN).then_some(SizeClass(class))
    }

    fn layout(self) -> Layout {
        // SAFETY: `ALIGN` is a power of two, and the size is small.
        unsafe { Layout::from_size_align_unchecked(SMALLEST + self.0 * STEP, ALIGN) }
    }

    fn take(self) -> Option<NonNull<u8>> {
        CACHE.with(|cache| {
            let list = &cache.lists[self.0];
            let block = NonNull::new(list.first.get())?;
            // SAFETY: `keep` wrote an address there, and nobody else has the block.
            list.first.set(unsafe { block.cast::<*mut u8>().read() });
            list.bytes.set(list.bytes.get() - self.layout().size());
            Some(block)
        })
    }

    /// Whether the cache took the block.
    ///
    /// # Safety
    /// The block was allocated with this class's layout, and is not used any more.
    unsafe fn keep(self, block: *mut u8) -> bool {
        CACHE.with(|cache| {
            let list = &cache.lists[self.0];
            let bytes = list.bytes.get() + self.layout().size();
            if !cache.is_on.get() || bytes > KEPT {
                return false;
            }
            // SAFETY: the smallest block has the size and alignment of an address.
            unsafe { block.cast::<*mut u8>().write(list.first.replace(block)) };
            list.bytes.set(bytes);
            true
        })
    }
}

/// Wraps the allocator `A` with the caches. They do not distinguish allocators, so this must be the global
/// one.
pub struct CachingAllocator<A>(pub A);

// SAFETY: a small block is always allocated from and returned to `A` with the layout of its class, which
// covers the layout that was asked for. In between it belongs either to its user or to one list of one
// thread.
unsafe impl<A: GlobalAlloc> GlobalAlloc for CachingAllocator<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match SizeClass::of(layout) {
            Some(class) => {
                class.take().map_or_else(|| unsafe { self.0.alloc(class.layout()) }, NonNull::as_ptr)
            }
            None => unsafe { self.0.alloc(layout) },
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match SizeClass::of(layout) {
            Some(class) if unsafe { class.keep(block) } => (),
            Some(class) => unsafe { self.0.dealloc(block, class.layout()) },
            None => unsafe { self.0.dealloc(block, layout) },
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if SizeClass::of(layout).is_none() {
            return unsafe { self.0.alloc_zeroed(layout) };
        }
        let block = unsafe { self.alloc(layout) };
        if !block.is_null() {
            unsafe { block.write_bytes(0, layout.size()) };
        }
        block
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that this is a valid layout.
        let wanted = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        match (SizeClass::of(layout), SizeClass::of(wanted)) {
            (None, None) => unsafe { self.0.realloc(block, layout, size) },
            (old, new) if old == new => block,
            _ => {
                let moved = unsafe { self.alloc(wanted) };
                if !moved.is_null() {
                    unsafe {
                        moved.copy_from_nonoverlapping(block, layout.size().min(size));
                        self.dealloc(block, layout);
                    }
                }
                moved
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use std::alloc::System;
    use std::collections::HashMap;
    use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

    /// Tracks live blocks, and asserts that each is freed with its original layout.
    #[derive(Default)]
    struct Strict {
        living: Mutex<HashMap<usize, Layout>>,
        calls: Mutex<usize>,
    }

    unsafe impl GlobalAlloc for Strict {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            let block = unsafe { System.alloc(layout) };
            self.living.lock().insert(block as usize, layout);
            *self.calls.lock() += 1;
            block
        }

        unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
            assert_eq!(self.living.lock().remove(&(block as usize)), Some(layout));
            unsafe { System.dealloc(block, layout) };
        }
    }

    /// Runs this on a new thread, so that its cache is empty.
    fn on_a_thread(cached: bool, work: impl FnOnce() + Send) {
        std::thread::scope(|scope| {
            scope.spawn(|| {
                CACHE.with(|cache| cache.is_on.set(cached));
                work();
            });
        });
    }

    #[test]
    fn blocks_keep_their_content_whichever_thread_resizes_and_frees_them() {
        let (heap, dice) =
            (CachingAllocator(Strict::default()), BuildHasherDefault::<DefaultHasher>::default());
        // The address, the layout, and the byte that fills the block.
        let mut slots: Vec<Option<(usize, Layout, u8)>> = vec![None; 200];
        for round in 0..6 {
            on_a_thread(round % 2 == 0, || {
                for step in 0..4_000 {
                    let draw = |what: u64, below: usize| dice.hash_one((round, step, what)) as usize % below;
                    let (slot, size) = (&mut slots[draw(0, 200)], 1 + draw(1, [40, 1_200][draw(2, 2)]));
                    let holds = |block: *mut u8, size: usize, byte: u8| {
                        assert!(unsafe { std::slice::from_raw_parts(block, size) }
                            .iter()
                            .all(|b| *b == byte));
                    };
                    let (block, layout) = match slot.take() {
                        None => {
                            let layout = Layout::from_size_align(size, 1 << draw(3, 7)).unwrap();
                            let block = unsafe { heap.alloc_zeroed(layout) };
                            holds(block, size, 0);
                            (block, layout)
                        }
                        Some((block, layout, byte)) if draw(4, 2) == 0 => {
                            let block = unsafe { heap.realloc(block as *mut u8, layout, size) };
                            holds(block, size.min(layout.size()), byte);
                            (block, Layout::from_size_align(size, layout.align()).unwrap())
                        }
                        Some((block, layout, byte)) => {
                            holds(block as *mut u8, layout.size(), byte);
                            unsafe { heap.dealloc(block as *mut u8, layout) };
                            continue;
                        }
                    };
                    assert_eq!(block as usize % layout.align(), 0);
                    assert!(heap.0.living.lock()[&(block as usize)].size() >= layout.size());
                    unsafe { block.write_bytes(step as u8, layout.size()) };
                    *slot = Some((block as usize, layout, step as u8));
                }
            });
        }
    }

    #[test]
    fn only_a_thread_with_a_cache_keeps_blocks_and_only_so_many() {
        let layout = Layout::new::<[u8; 100]>();
        for (cached, kept) in [(false, 0), (true, KEPT / 104)] {
            let heap = CachingAllocator(Strict::default());
            on_a_thread(cached, || {
                for _ in 0..2 {
                    let blocks: Vec<*mut u8> = (0..1_000).map(|_| unsafe { heap.alloc(layout) }).collect();
                    blocks.into_iter().for_each(|block| unsafe { heap.dealloc(block, layout) });
                }
            });
            assert_eq!((heap.0.living.lock().len(), *heap.0.calls.lock()), (kept, 2_000 - kept));
        }
    }

    #[test]
    fn a_thread_gives_its_blocks_back_after_its_work() {
        // The tests' global allocator is this one too.
        let (heap, layout) = (CachingAllocator(System), Layout::new::<[u8; 100]>());
        let kept = || CACHE.with(|cache| cache.lists.iter().map(|list| list.bytes.get()).sum::<usize>());
        let free_one = || unsafe { heap.dealloc(heap.alloc(layout), layout) };
        with_cache(|| {
            free_one();
            assert_eq!(kept(), 104);
        });
        assert_eq!(kept(), 0);
        free_one();
        assert_eq!(kept(), 0, "the cache is off again");
    }
}
