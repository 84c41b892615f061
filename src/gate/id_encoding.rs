//! Converts ids of other systems to ids of the store, and back: `beth@example.com` becomes `beth=40example=2Ecom`.
//! Stores with OpenFGA models use ids unchanged.

use quorate_core::engine::CheckItem;
use quorate_core::model::{IdEscaping, Language, NameError, ObjectId};

/// Converts `text` to an id of the store, with [`IdEscaping::Minimal`].
pub fn to_id(text: &str) -> Result<ObjectId, NameError> {
    IdEncoding::default().to_id(text)
}

/// Converts an id of the store back to the original text, with [`IdEscaping::Minimal`].
pub fn from_id(id: &ObjectId) -> String {
    IdEncoding::default().to_text(id)
}

/// How texts become the ids of one store.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IdEncoding {
    pub(crate) language: Language,
    pub(crate) escaping: IdEscaping,
}

impl Default for IdEncoding {
    fn default() -> Self {
        Self::escaped(IdEscaping::Minimal)
    }
}

impl IdEncoding {
    /// That of a store in SpiceDB's language.
    pub(crate) fn escaped(escaping: IdEscaping) -> Self {
        Self { language: Language::Spicedb, escaping }
    }

    pub(crate) fn to_id(self, text: &str) -> Result<ObjectId, NameError> {
        match self.language {
            Language::Spicedb => {
                self.escaping.require_one_spelling(text)?;
                ObjectId::new(&self.escaping.escape(text))
            }
            Language::Openfga => ObjectId::of(self.language, text),
        }
    }

    /// The original text of `id`. An id that [`Self::to_id`] cannot have produced was written by hand, and stays as it is.
    pub(crate) fn to_text(self, id: &ObjectId) -> String {
        match self.language {
            Language::Spicedb => self.escaping.unescape(id.as_str()).unwrap_or_else(|| id.to_string()),
            Language::Openfga => id.to_string(),
        }
    }

    /// Refuses an id of the store if queries could not name it, since its text has two spellings.
    pub(crate) fn require_one_spelling(self, id: &ObjectId) -> Result<(), NameError> {
        if self.language == Language::Spicedb && self.escaping == IdEscaping::Unset && id.as_str().contains('=') {
            self.escaping.require_one_spelling(&self.to_text(id))?;
        }
        Ok(())
    }

    /// The same for both ids in the query of a rule.
    pub(crate) fn require_one_spelling_in(self, item: &CheckItem) -> Result<(), NameError> {
        self.require_one_spelling(&item.resource.object_id)?;
        self.require_one_spelling(&item.subject.object.object_id)
    }

    /// Converts the query of a rule, whose ids are always escaped, for this store.
    pub(crate) fn encode_query(self, mut item: CheckItem) -> Result<CheckItem, NameError> {
        if self.language != Language::Spicedb {
            for object in [&mut item.resource, &mut item.subject.object] {
                object.object_id = self.to_id(&Self::escaped(self.escaping).to_text(&object.object_id))?;
            }
        }
        Ok(item)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::caveat::CaveatContext;
    use quorate_core::model::{ObjectRef, RelationName, SubjectRef};

    use super::*;

    #[test]
    fn ids_are_written_so_that_the_store_takes_them() {
        for (text, id) in [
            ("alice", "alice"),
            ("beth@the-smiths.com", "beth=40the-smiths=2Ecom"),
            ("CiRmZDA2MTRkMy1jMzlhLTQ3==", "CiRmZDA2MTRkMy1jMzlhLTQ3=="),
            ("a=41", "a=3D41"),
            ("a=4@", "a=4=40"),
            ("*", "=2A"),
            ("Zoë Å", "Zo=C3=AB=20=C3=85"),
            ("\0", "=00"),
        ] {
            let written = to_id(text).expect(text);
            assert_eq!((written.as_str(), from_id(&written).as_str()), (id, text));
        }
        assert!(to_id("").is_err() && to_id(&"@".repeat(400)).is_err());
        // Ids that were written by hand.
        for id in ["=41", "=FF=FE", "x=40"] {
            let shown = from_id(&ObjectId::new(id).expect("valid"));
            assert_eq!(shown, if id == "x=40" { "x@" } else { id });
        }
    }

    #[test]
    fn ids_are_not_encoded_for_openfga_stores() {
        let openfga = IdEncoding { language: Language::Openfga, escaping: IdEscaping::Full };
        for text in ["beth@the-smiths.com", "a=41", "Zoë"] {
            let id = openfga.to_id(text).expect(text);
            assert_eq!((id.as_str(), openfga.to_text(&id).as_str()), (text, text));
        }
        assert!(openfga.to_id("a b").is_err());
        let object = |id: &str| ObjectRef::new("user", id).expect("valid");
        let item = || CheckItem {
            resource: object("a=3D=40b"),
            permission: RelationName::new("view").expect("valid"),
            subject: SubjectRef::direct(object("beth=40the-smiths=2Ecom")),
            context: CaveatContext::new(),
        };
        let asked = openfga.encode_query(item()).expect("valid");
        assert_eq!(format!("{} {}", asked.resource, asked.subject), "user:a=@b user:beth@the-smiths.com");
        assert_eq!(IdEncoding::default().encode_query(item()), Ok(item()));
    }
}
