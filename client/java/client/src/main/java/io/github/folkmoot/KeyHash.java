package io.github.folkmoot;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.lang.invoke.MethodHandles;
import java.lang.invoke.VarHandle;
import java.nio.ByteOrder;
import java.util.HexFormat;

/**
 * The hash that assigns a key to a range, in all clients: XXH3 with 64 bits and the seed 0.
 *
 * <p>Hashes are unsigned, so compare them with {@link Long#compareUnsigned}.
 */
public final class KeyHash {
  // The constants of XXH3's specification.
  private static final long PRIME32_1 = 0x9E3779B1L;
  private static final long PRIME32_2 = 0x85EBCA77L;
  private static final long PRIME32_3 = 0xC2B2AE3DL;
  private static final long PRIME64_1 = 0x9E3779B185EBCA87L;
  private static final long PRIME64_2 = 0xC2B2AE3D27D4EB4FL;
  private static final long PRIME64_3 = 0x165667B19E3779F9L;
  private static final long PRIME64_4 = 0x85EBCA77C2B2AE63L;
  private static final long PRIME64_5 = 0x27D4EB2F165667C5L;
  private static final long PRIME_MIX_1 = 0x165667919E3779F9L;
  private static final long PRIME_MIX_2 = 0x9FB21C651E98DF25L;
  private static final byte[] SECRET = HexFormat.of().parseHex(
      "b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221"
      + "b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8"
      + "a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364eac5ac8334d3ebc3c581a0fffa1363eb"
      + "170ddd51b7f0da49d316552629d4689e2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e");

  private static final VarHandle INTS = MethodHandles.byteArrayViewVarHandle(int[].class, ByteOrder.LITTLE_ENDIAN);
  private static final VarHandle LONGS = MethodHandles.byteArrayViewVarHandle(long[].class, ByteOrder.LITTLE_ENDIAN);

  private KeyHash() {}

  /** Returns the hash of a key's UTF-8 bytes. */
  public static long of(String key) {
    return of(key.getBytes(UTF_8));
  }

  /** Returns the hash of a key. */
  public static long of(byte[] key) {
    if (key.length <= 16) {
      return hashShort(key, key.length);
    }
    return key.length <= 240 ? hashMedium(key, key.length) : hashLong(key, key.length);
  }

  private static long hashShort(byte[] key, int length) {
    if (length == 0) {
      return avalanche64(u64(SECRET, 56) ^ u64(SECRET, 64));
    }
    if (length <= 3) {
      long packed = u8(key, length - 1) | length << 8 | u8(key, 0) << 16 | u8(key, length / 2) << 24;
      return avalanche64(packed ^ u32(SECRET, 0) ^ u32(SECRET, 4));
    }
    if (length <= 8) {
      long hash = (u32(key, 0) << 32 | u32(key, length - 4)) ^ u64(SECRET, 8) ^ u64(SECRET, 16);
      hash = (hash ^ Long.rotateLeft(hash, 49) ^ Long.rotateLeft(hash, 24)) * PRIME_MIX_2;
      hash = (hash ^ ((hash >>> 35) + length)) * PRIME_MIX_2;
      return hash ^ hash >>> 28;
    }
    long low = u64(key, 0) ^ u64(SECRET, 24) ^ u64(SECRET, 32);
    long high = u64(key, length - 8) ^ u64(SECRET, 40) ^ u64(SECRET, 48);
    return avalanche(length + Long.reverseBytes(low) + high + fold(low, high));
  }

  private static long hashMedium(byte[] key, int length) {
    long hash = length * PRIME64_1;
    if (length <= 128) {
      for (int i = 0; i <= (length - 1) / 32; i++) {
        hash += mix(key, 16 * i, 32 * i) + mix(key, length - 16 * (i + 1), 32 * i + 16);
      }
      return avalanche(hash);
    }
    for (int i = 0; i < 8; i++) {
      hash += mix(key, 16 * i, 16 * i);
    }
    hash = avalanche(hash);
    for (int i = 8; i < length / 16; i++) {
      hash += mix(key, 16 * i, 16 * (i - 8) + 3);
    }
    return avalanche(hash + mix(key, length - 16, 119));
  }

  private static long hashLong(byte[] key, int length) {
    long[] lanes = {PRIME32_3, PRIME64_1, PRIME64_2, PRIME64_3, PRIME64_4, PRIME32_2, PRIME64_5, PRIME32_1};
    for (int stripe = 0; stripe < (length - 1) / 64; stripe++) {
      accumulate(lanes, key, 64 * stripe, stripe % 16 * 8);
      boolean endsBlock = stripe % 16 == 15;
      for (int i = 0; endsBlock && i < lanes.length; i++) {
        lanes[i] = (lanes[i] ^ lanes[i] >>> 47 ^ u64(SECRET, 128 + 8 * i)) * PRIME32_1;
      }
    }
    accumulate(lanes, key, length - 64, 121);
    long hash = length * PRIME64_1;
    for (int i = 0; i < lanes.length; i += 2) {
      hash += fold(lanes[i] ^ u64(SECRET, 11 + 8 * i), lanes[i + 1] ^ u64(SECRET, 19 + 8 * i));
    }
    return avalanche(hash);
  }

  private static void accumulate(long[] lanes, byte[] key, int at, int secretAt) {
    for (int i = 0; i < lanes.length; i++) {
      long word = u64(key, at + 8 * i);
      long keyed = word ^ u64(SECRET, secretAt + 8 * i);
      lanes[i ^ 1] += word;
      lanes[i] += (keyed & 0xFFFFFFFFL) * (keyed >>> 32);
    }
  }

  private static long mix(byte[] key, int at, int secretAt) {
    return fold(u64(key, at) ^ u64(SECRET, secretAt), u64(key, at + 8) ^ u64(SECRET, secretAt + 8));
  }

  /** Combines both halves of the unsigned product. */
  private static long fold(long a, long b) {
    return Math.unsignedMultiplyHigh(a, b) ^ a * b;
  }

  private static long avalanche(long hash) {
    long mixed = (hash ^ hash >>> 37) * PRIME_MIX_1;
    return mixed ^ mixed >>> 32;
  }

  private static long avalanche64(long hash) {
    long mixed = (hash ^ hash >>> 33) * PRIME64_2;
    mixed = (mixed ^ mixed >>> 29) * PRIME64_3;
    return mixed ^ mixed >>> 32;
  }

  private static long u8(byte[] bytes, int at) {
    return Byte.toUnsignedLong(bytes[at]);
  }

  private static long u32(byte[] bytes, int at) {
    return Integer.toUnsignedLong((int) INTS.get(bytes, at));
  }

  private static long u64(byte[] bytes, int at) {
    return (long) LONGS.get(bytes, at);
  }
}
