//! The stored encoding of a delta, with minimal overhead.
//!
//! A record is an array of the arrival number, the number of admitted changes, and one byte string: the signature
//! followed by the concatenated changes. Each change contains its own length, so there are no separators.

use minicbor::bytes::ByteVec;
use minicbor::encode::Write;
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use crate::base::identity::Signature;
use crate::history::chunk;
use crate::store::tables::DeltaRecord;

/// Fields of the array.
const FIELDS: u64 = 3;

impl<C> Encode<C> for DeltaRecord {
    fn encode<W: Write>(&self, e: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        let changes = self.changes.iter().map(|change| change.len()).sum::<usize>();
        e.array(FIELDS)?.u64(self.arrival)?.u64(self.admitted)?;
        e.bytes_len((Signature::LEN + changes) as u64)?;
        let writer = e.writer_mut();
        writer.write_all(&self.signature).map_err(encode::Error::write)?;
        self.changes.iter().try_for_each(|change| writer.write_all(change)).map_err(encode::Error::write)
    }
}

impl<'b, C> Decode<'b, C> for DeltaRecord {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        if d.array()? != Some(FIELDS) {
            return Err(decode::Error::message("it does not have three fields"));
        }
        let arrival = d.u64()?;
        let admitted = d.u64()?;
        let (signature, changes) = d
            .bytes()?
            .split_first_chunk()
            .ok_or_else(|| decode::Error::message("it is shorter than a signature"))?;
        let changes = chunk::split(changes).map_err(|error| decode::Error::message(error.to_string()))?;
        let changes = changes.into_iter().map(|change| ByteVec::from(change.to_vec())).collect();
        Ok(Self { arrival, changes, signature: *signature, admitted })
    }
}
