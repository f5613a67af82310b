//! Spells the header names of UPnP requests as the standard prints them. ureq sends lower case, which some
//! routers refuse.

use ureq::unversioned::transport::{Buffers, ConnectionDetails, Connector, NextTimeout, Transport};
use ureq::Error;

const NAMES: [&str; 6] =
    ["Accept:", "Content-Length:", "Content-Type:", "Host:", "SOAPAction:", "User-Agent:"];

#[derive(Debug)]
pub(super) struct HeaderCase;

impl<In: Transport> Connector<In> for HeaderCase {
    type Out = HeaderCaseTransport<In>;

    fn connect(&self, _: &ConnectionDetails<'_>, chained: Option<In>) -> Result<Option<Self::Out>, Error> {
        Ok(chained.map(HeaderCaseTransport))
    }
}

#[derive(Debug)]
pub(super) struct HeaderCaseTransport<T>(T);

impl<T: Transport> Transport for HeaderCaseTransport<T> {
    fn buffers(&mut self) -> &mut dyn Buffers {
        self.0.buffers()
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        for line in self.buffers().output()[..amount].split_mut(|byte| *byte == b'\n') {
            for name in NAMES.map(str::as_bytes) {
                if let Some(start) =
                    line.get_mut(..name.len()).filter(|start| start.eq_ignore_ascii_case(name))
                {
                    start.copy_from_slice(name);
                }
            }
        }
        self.0.transmit_output(amount, timeout)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.0.await_input(timeout)
    }

    fn is_open(&mut self) -> bool {
        self.0.is_open()
    }
}
