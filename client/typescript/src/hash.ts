// XXH3 with 64 bits and the seed 0. The constants are those of its specification.

const PRIME32_A = 0x9e3779b1n;
const PRIME32_B = 0x85ebca77n;
const PRIME32_C = 0xc2b2ae3dn;
const PRIME64_A = 0x9e3779b185ebca87n;
const PRIME64_B = 0xc2b2ae3d27d4eb4fn;
const PRIME64_C = 0x165667b19e3779f9n;
const PRIME64_D = 0x85ebca77c2b2ae63n;
const PRIME64_E = 0x27d4eb2f165667c5n;
const MIX_A = 0x165667919e3779f9n;
const MIX_B = 0x9fb21c651e98df25n;

const SECRET = Buffer.from(
  'b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221' +
    'b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8' +
    'a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364eac5ac8334d3ebc3c581a0fffa1363eb' +
    '170ddd51b7f0da49d316552629d4689e2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e',
  'hex',
);

const wrap = (value: bigint) => BigInt.asUintN(64, value);
const u32 = (bytes: Buffer, at: number) => BigInt(bytes.readUInt32LE(at));
const u64 = (bytes: Buffer, at: number) => bytes.readBigUInt64LE(at);
const secret = (at: number) => u64(SECRET, at);
const rotate = (value: bigint, bits: bigint) => wrap(value << bits) | (value >> (64n - bits));
const shiftIn = (value: bigint, bits: bigint) => value ^ (value >> bits);
const fold = (a: bigint, b: bigint) => wrap(shiftIn(a * b, 64n));
const avalanche = (sum: bigint) => shiftIn(wrap(shiftIn(wrap(sum), 37n) * MIX_A), 32n);

/** Returns the hash that assigns a key to a range, in all clients. A string counts as its UTF-8. */
export function keyHash(key: string | Uint8Array): bigint {
  const bytes = Buffer.from(key);
  if (bytes.length <= 16) return hashShort(bytes);
  return bytes.length <= 240 ? hashMedium(bytes) : hashLong(bytes);
}

function hashShort(key: Buffer): bigint {
  const n = key.length;
  if (n > 8) {
    const low = u64(key, 0) ^ secret(24) ^ secret(32);
    const high = u64(key, n - 8) ^ secret(40) ^ secret(48);
    const swapped =
      key.readBigUInt64BE(0) ^ SECRET.readBigUInt64BE(24) ^ SECRET.readBigUInt64BE(32);
    return avalanche(BigInt(n) + swapped + high + fold(low, high));
  }
  if (n > 3) {
    const keyed = ((u32(key, 0) << 32n) | u32(key, n - 4)) ^ secret(8) ^ secret(16);
    const mixed = wrap((keyed ^ rotate(keyed, 49n) ^ rotate(keyed, 24n)) * MIX_B);
    return shiftIn(wrap((mixed ^ ((mixed >> 35n) + BigInt(n))) * MIX_B), 28n);
  }
  let keyed = secret(56) ^ secret(64);
  if (n > 0) {
    const packed = Buffer.of(key.readUInt8(n - 1), n, key.readUInt8(0), key.readUInt8(n >> 1));
    keyed = u32(packed, 0) ^ u32(SECRET, 0) ^ u32(SECRET, 4);
  }
  const mixed = wrap(shiftIn(keyed, 33n) * PRIME64_B);
  return shiftIn(wrap(shiftIn(mixed, 29n) * PRIME64_C), 32n);
}

function hashMedium(key: Buffer): bigint {
  const n = key.length;
  const mix = (at: number, secretAt: number) =>
    fold(u64(key, at) ^ secret(secretAt), u64(key, at + 8) ^ secret(secretAt + 8));
  let sum = BigInt(n) * PRIME64_A;
  if (n <= 128) {
    for (let at = 0; 2 * at < n; at += 16) sum += mix(at, 2 * at) + mix(n - 16 - at, 2 * at + 16);
    return avalanche(sum);
  }
  for (let at = 0; at < 128; at += 16) sum += mix(at, at);
  sum = avalanche(sum);
  for (let at = 128; at + 16 <= n; at += 16) sum += mix(at, at - 125);
  return avalanche(sum + mix(n - 16, 119));
}

function hashLong(key: Buffer): bigint {
  const n = key.length;
  const first = [PRIME32_C, PRIME64_A, PRIME64_B, PRIME64_C];
  let lanes = BigUint64Array.of(...first, PRIME64_D, PRIME32_B, PRIME64_E, PRIME32_A);
  const accumulate = (at: number, secretAt: number) =>
    lanes.map((lane, i) => {
      const keyed = u64(key, at + 8 * i) ^ secret(secretAt + 8 * i);
      return lane + u64(key, at + 8 * (i ^ 1)) + (keyed & 0xffffffffn) * (keyed >> 32n);
    });
  for (let stripe = 0; 64 * (stripe + 1) < n; stripe++) {
    lanes = accumulate(64 * stripe, (stripe % 16) * 8);
    if (stripe % 16 === 15) {
      lanes = lanes.map((lane, i) => (shiftIn(lane, 47n) ^ secret(128 + 8 * i)) * PRIME32_A);
    }
  }
  const keyed = accumulate(n - 64, 121).map((lane, i) => lane ^ secret(11 + 8 * i));
  let sum = BigInt(n) * PRIME64_A;
  for (let i = 0; i < 8; i += 2) sum += fold(keyed[i]!, keyed[i + 1]!);
  return avalanche(sum);
}
