//! Opens further connections to the server that sends a source's replication stream, as long as the source should stay there.
//!
//! Suppose that an address names the hosts A, B and C with `prefer-standby`, and the stream comes from B. The primary A dies,
//! and B is promoted. New connections now reach C, which only stands in for A. The stream needs neither, so it stays at B.

use std::cmp::Ordering;

use super::address::{Address, IS_CUT_OFF, IS_STANDBY};
use super::connection::Connection;
use super::error::PostgresError;
use super::replication_slot;
use super::session::Session;

/// Connects to the server of `stream`, through any host of `address`. Fails with [`PostgresError::Moved`] if another server has
/// replaced that server.
pub(super) async fn connect(address: &Address, stream: &Session) -> Result<Connection, PostgresError> {
    let mut reached = Connection::open_bounded(address, false).await?;
    if stream.is_seen_by(&mut reached).await? {
        return Ok(reached);
    }
    let (endpoint, down) = (reached.endpoint, reached.stands_in_for.take());
    let is_cut_off = reached.is_true(IS_CUT_OFF).await?;
    reached.close().await;
    let moved = || PostgresError::Moved(address.to_string());
    let down = down.ok_or_else(moved)?;

    let own_host = address.host_of(stream.endpoint);
    let mut own = Connection::open_bounded(&own_host, false).await?;
    let checking = async {
        if !stream.is_seen_by(&mut own).await? {
            return Err(moved());
        }
        if own.is_true(IS_STANDBY).await? {
            return Ok(());
        }
        let stand_in = address.host_of(endpoint);
        match timeline(&own_host).await?.cmp(&timeline(&stand_in).await?) {
            Ordering::Less => Err(moved()),
            // A standby that was promoted by mistake gets no more changes, while the stand-in still follows the real primary.
            Ordering::Greater if !is_cut_off => Err(PostgresError::Setup(format!(
                "{own_host} is a primary that {stand_in} does not follow; correct the replication, or the address: {down}"
            ))),
            Ordering::Equal | Ordering::Greater => Ok(()),
        }
    };
    if let Err(error) = checking.await {
        own.close().await;
        return Err(error);
    }
    Ok(own)
}

async fn timeline(address: &Address) -> Result<u32, PostgresError> {
    let mut connection = Connection::open_bounded(address, true).await?;
    let server = replication_slot::identify(&mut connection).await;
    connection.close().await;
    server?.timeline.parse().map_err(|_| PostgresError::Protocol("its timeline is not a number"))
}
