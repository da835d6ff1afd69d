package folkmoot

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// The tests of the Rust client check the same vectors.
func TestKeyHashIsThatOfTheOtherClients(t *testing.T) {
	text, err := os.ReadFile("testdata/key_hashes.txt")
	if err != nil {
		t.Fatal(err)
	}
	checked := 0
	for line := range strings.SplitSeq(string(text), "\n") {
		var length int
		var expected uint64
		if _, err := fmt.Sscanf(line, "%d %x", &length, &expected); err != nil {
			continue
		}
		key := make([]byte, length)
		for i := range key {
			key[i] = byte((i*i + 7*i + 3) % 251)
		}
		if checked++; KeyHash(key) != expected {
			t.Errorf("the key of %d bytes has the hash %016x, not %016x", length, KeyHash(key), expected)
		}
	}
	if checked < 30 {
		t.Fatalf("only %d vectors", checked)
	}
}
