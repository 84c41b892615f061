// The index of the log in a zookie, and the zookie of the index before it.
//
// version (u8) | lineage (u64) | shard (u16) | index (u64) | store (u32), in version 2 | crc32c (u32), big-endian, in
// base64url without padding.

const BYTES = { 1: 23, 2: 27 };
const INDEX_AT = 11;

/** The bytes of a zookie, or `undefined` for a token of another form. */
function bytesOf(token) {
  let bytes;
  try {
    bytes = Uint8Array.from(atob(token.replaceAll("-", "+").replaceAll("_", "/")), (c) => c.charCodeAt(0));
  } catch {
    return undefined;
  }
  return bytes.length === BYTES[bytes[0]] ? bytes : undefined;
}

/** The index as text, or `undefined` for a token of another form. */
export function indexOf(token) {
  const bytes = bytesOf(token);
  return bytes && new DataView(bytes.buffer).getBigUint64(INDEX_AT).toString();
}

function crc32c(bytes) {
  let sum = ~0;
  for (const byte of bytes) {
    sum ^= byte;
    for (let bit = 0; bit < 8; bit++) sum = (sum >>> 1) ^ (sum & 1 ? 0x82f63b78 : 0);
  }
  return ~sum >>> 0;
}

/** The zookie of the state just before the write with this zookie, as the command line prints it for an undo. */
export function zookieBefore(token) {
  const bytes = bytesOf(token);
  const fields = new DataView(bytes.buffer);
  fields.setBigUint64(INDEX_AT, fields.getBigUint64(INDEX_AT) - 1n);
  fields.setUint32(bytes.length - 4, crc32c(bytes.subarray(0, -4)));
  return btoa(String.fromCharCode(...bytes)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}
