package folkmoottest

import (
	"errors"
	"testing"

	folkmoot "github.com/folkmoot/folkmoot/client/go"
)

func TestOnlyTheCodeShowsATakenPort(t *testing.T) {
	for printed, isTaken := range map[string]bool{
		"a note\n" + `{"error":"port-taken","exit":1,"message":"any text"}` + "\n": true,
		`{"error":"data-dir-in-use","exit":1,"message":"it is in use"}`:            false,
		"the port is in use": false,
	} {
		if err := notReady(printed); errors.Is(err, folkmoot.ErrPortTaken) != isTaken {
			t.Error(err)
		}
	}
}
