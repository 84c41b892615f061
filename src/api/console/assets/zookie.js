// The index of the log in a zookie.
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
