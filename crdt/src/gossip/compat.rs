//! `Screener::screen_gossip`, kept for API compatibility. It validates only the gossip frames that release 0.1 has.

use super::{ScreenedFrame, ScreenedMessage, Screener};
use crate::codec::CodecError;
use crate::id::{SpaceId, Topic};

impl Screener {
    /// Like [`Self::screen_message`], but refuses the kinds added since 0.1 as unknown.
    #[doc(alias = "validate_gossip")]
    pub fn screen_gossip(&self, topic: Topic, payload: &[u8]) -> (Option<SpaceId>, ScreenedFrame) {
        match self.screen_message(topic, payload) {
            (space, ScreenedMessage::Frame(frame)) => (space, frame),
            (space, _) => {
                let unknown =
                    CodecError::UnknownKind { what: "gossip frame", why: "added after 0.1".to_owned() };
                (space, ScreenedFrame::Refused(unknown.into()))
            }
        }
    }
}
