package folkmoot

import (
	"encoding/binary"
	"math/bits"
)

// The constants of XXH3's specification.
const (
	prime32a, prime32b, prime32c = 0x9E3779B1, 0x85EBCA77, 0xC2B2AE3D

	prime64a, prime64b, prime64c = 0x9E3779B185EBCA87, 0xC2B2AE3D27D4EB4F, 0x165667B19E3779F9
	prime64d, prime64e           = 0x85EBCA77C2B2AE63, 0x27D4EB2F165667C5

	primeMixA, primeMixB = 0x165667919E3779F9, 0x9FB21C651E98DF25
)

var hashSecret = []byte("" +
	"\xb8\xfe\x6c\x39\x23\xa4\x4b\xbe\x7c\x01\x81\x2c\xf7\x21\xad\x1c\xde\xd4\x6d\xe9\x83\x90\x97\xdb" +
	"\x72\x40\xa4\xa4\xb7\xb3\x67\x1f\xcb\x79\xe6\x4e\xcc\xc0\xe5\x78\x82\x5a\xd0\x7d\xcc\xff\x72\x21" +
	"\xb8\x08\x46\x74\xf7\x43\x24\x8e\xe0\x35\x90\xe6\x81\x3a\x26\x4c\x3c\x28\x52\xbb\x91\xc3\x00\xcb" +
	"\x88\xd0\x65\x8b\x1b\x53\x2e\xa3\x71\x64\x48\x97\xa2\x0d\xf9\x4e\x38\x19\xef\x46\xa9\xde\xac\xd8" +
	"\xa8\xfa\x76\x3f\xe3\x9c\x34\x3f\xf9\xdc\xbb\xc7\xc7\x0b\x4f\x1d\x8a\x51\xe0\x4b\xcd\xb4\x59\x31" +
	"\xc8\x9f\x7e\xc9\xd9\x78\x73\x64\xea\xc5\xac\x83\x34\xd3\xeb\xc3\xc5\x81\xa0\xff\xfa\x13\x63\xeb" +
	"\x17\x0d\xdd\x51\xb7\xf0\xda\x49\xd3\x16\x55\x26\x29\xd4\x68\x9e\x2b\x16\xbe\x58\x7d\x47\xa1\xfc" +
	"\x8f\xf8\xb8\xd1\x7a\xd0\x31\xce\x45\xcb\x3a\x8f\x95\x16\x04\x28\xaf\xd7\xfb\xca\xbb\x4b\x40\x7e")

// KeyHash returns the hash that assigns a key to a range, in all clients: XXH3 with 64 bits and seed 0.
func KeyHash(key []byte) uint64 {
	n, secret := len(key), hashSecret
	size := uint64(n)
	switch {
	case n == 0:
		return avalanche64(u64(secret, 56) ^ u64(secret, 64))
	case n <= 3:
		packed := uint64(key[n-1]) | size<<8 | uint64(key[0])<<16 | uint64(key[n/2])<<24
		return avalanche64(packed ^ u32(secret, 0) ^ u32(secret, 4))
	case n <= 8:
		h := (u32(key, 0)<<32 | u32(key, n-4)) ^ u64(secret, 8) ^ u64(secret, 16)
		h = (h ^ bits.RotateLeft64(h, 49) ^ bits.RotateLeft64(h, 24)) * primeMixB
		h = (h ^ (h>>35 + size)) * primeMixB
		return h ^ h>>28
	case n <= 16:
		low := u64(key, 0) ^ u64(secret, 24) ^ u64(secret, 32)
		high := u64(key, n-8) ^ u64(secret, 40) ^ u64(secret, 48)
		return avalanche(size + bits.ReverseBytes64(low) + high + fold(low, high))
	case n <= 128:
		h := size * prime64a
		for i := 0; i <= (n-1)/32; i++ {
			h += mix(key[16*i:], 32*i) + mix(key[n-16*(i+1):], 32*i+16)
		}
		return avalanche(h)
	case n <= 240:
		h := size * prime64a
		for i := range 8 {
			h += mix(key[16*i:], 16*i)
		}
		h = avalanche(h)
		for i := 8; i < n/16; i++ {
			h += mix(key[16*i:], 16*(i-8)+3)
		}
		return avalanche(h + mix(key[n-16:], 119))
	}
	lanes := [8]uint64{prime32c, prime64a, prime64b, prime64c, prime64d, prime32b, prime64e, prime32a}
	accumulate := func(stripe []byte, offset int) {
		for i := range lanes {
			word := u64(stripe, 8*i)
			keyed := word ^ u64(secret, offset+8*i)
			lanes[i^1] += word
			lanes[i] += (keyed & 0xFFFFFFFF) * (keyed >> 32)
		}
	}
	for stripe := range (n - 1) / 64 {
		if accumulate(key[64*stripe:], stripe%16*8); stripe%16 == 15 {
			for i, lane := range lanes {
				lanes[i] = (lane ^ lane>>47 ^ u64(secret, 128+8*i)) * prime32a
			}
		}
	}
	accumulate(key[n-64:], 121)
	h := size * prime64a
	for i := 0; i < 8; i += 2 {
		h += fold(lanes[i]^u64(secret, 11+8*i), lanes[i+1]^u64(secret, 19+8*i))
	}
	return avalanche(h)
}

func u32(data []byte, at int) uint64 { return uint64(binary.LittleEndian.Uint32(data[at:])) }
func u64(data []byte, at int) uint64 { return binary.LittleEndian.Uint64(data[at:]) }

func fold(a, b uint64) uint64 {
	high, low := bits.Mul64(a, b)
	return high ^ low
}

func mix(data []byte, offset int) uint64 {
	return fold(u64(data, 0)^u64(hashSecret, offset), u64(data, 8)^u64(hashSecret, offset+8))
}

func avalanche(h uint64) uint64 {
	h = (h ^ h>>37) * primeMixA
	return h ^ h>>32
}

func avalanche64(h uint64) uint64 {
	h = (h ^ h>>33) * prime64b
	h = (h ^ h>>29) * prime64c
	return h ^ h>>32
}
