//! Converts the description of a table's column from its protobuf message to the engine's type. The description is part
//! of a request for a filter: a condition for the application's database that selects the objects that a subject may
//! see.

use quorate_core::engine::{ColumnStorage, ColumnType};
use quorate_core::model::{Error, ErrorCode};
use quorate_wire::quorate::v1::FilterColumn;
use quorate_wire::quorate::v1::filter_column::Type;

pub fn to_column_storage(column: &FilterColumn) -> Result<ColumnStorage, Error> {
    let column_type = match Type::try_from(column.r#type) {
        Ok(Type::Unspecified) => None,
        Ok(Type::Text) => Some(ColumnType::Text),
        Ok(Type::Integer) => Some(ColumnType::Integer),
        Ok(Type::Uuid) => Some(ColumnType::Uuid),
        Ok(Type::UuidHex) => Some(ColumnType::UuidHex),
        Ok(Type::UuidBytes) => Some(ColumnType::UuidBytes),
        Ok(Type::Timestamp) => Some(ColumnType::Timestamp),
        Ok(Type::Timestamptz) => Some(ColumnType::TimestampTz),
        Ok(Type::Boolean) => Some(ColumnType::Boolean),
        Ok(Type::Double) => Some(ColumnType::Double),
        Err(_) => {
            let message = format!("this version does not know the column type {}; upgrade the node", column.r#type);
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
    };
    let FilterColumn { not_null, lower, trim, prefix, true_value, false_value, .. } = column.clone();
    Ok(ColumnStorage { column_type, not_null, lower, trim, prefix, true_value, false_value })
}
