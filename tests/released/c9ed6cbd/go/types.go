package main

import (
	"context"
	"crypto/tls"
	"log/slog"
	"testing"
	"time"

	fm "github.com/folkmoot/folkmoot/client/go"
	"github.com/folkmoot/folkmoot/client/go/folkmoottest"
)

// The fields and functions that the program does not use otherwise only have to compile.
var (
	_ = fm.Config{Endpoints: []string{}, TLS: &tls.Config{}, Token: "", Logger: slog.Default()}
	_ = fm.Error{Code: fm.ErrFull, Message: "", Details: map[string]string{}}
	_ = fm.Stat{Mzxid: fm.Zxid(0), Pzxid: fm.Zxid(0), Version: uint64(0), Cversion: uint64(0), NumChildren: uint64(0), Modified: time.Time{}}
	_ = fm.Node{Path: ""}
	_ = fm.Guard{Path: "", Token: fm.Zxid(0)}
	_ = fm.Change{Path: "", Kind: fm.ChangeKind(""), Version: uint64(0), Stat: &fm.Stat{}}
	_ = fm.MemberInfo{State: "", Why: "", Healthy: true}
	_ = fm.Route{Partition: fm.PartitionID(0), Keys: fm.Keys{}, Followers: []fm.RouteMember{}}
	_ = fm.TxnResult{Results: []fm.Result{}}
	_ = []fm.State{fm.Active, fm.Jeopardy, fm.LeaseExpired, fm.Ended}
	_ = []context.Context{&fm.Grant{}, &fm.Partition{}, &fm.Participant{}}
	_ = []any{fm.Option{}, fm.Op{}, fm.Txn{}, fm.Event{}, &fm.Client{}, &fm.Watch{}, &fm.Observer{}}
	_ = []any{&fm.Lock{}, &fm.Semaphore{}, &fm.Election{}, &fm.Queue{}, &fm.Delivery{}, &fm.Barrier{}}
	_ = []any{&fm.Latch{}, &fm.Counter{}, &fm.RateLimit{}, &fm.Group{}, &fm.Member{}, &fm.Owner{}}
	_ = []any{&fm.Discovery{}, &fm.Router{}, folkmoottest.Server{URL: ""}}

	_ func(string, string, string) (*tls.Config, error) = fm.ClusterTLS
	_ func(testing.TB, ...string) *folkmoottest.Server  = folkmoottest.Start
	_ func(...string) (*folkmoottest.Server, error)     = folkmoottest.New
	_ interface {
		Config() fm.Config
		Session(testing.TB) *fm.Session
		Run(testing.TB, ...string) string
		Close()
	} = &folkmoottest.Server{}
)

func checkCodes() {
	for code, text := range map[fm.Code]string{
		fm.ErrBadPath:           "bad-path",
		fm.ErrNoNode:            "no-node",
		fm.ErrNodeExists:        "node-exists",
		fm.ErrNoParent:          "no-parent",
		fm.ErrNotEmpty:          "not-empty",
		fm.ErrBadVersion:        "bad-version",
		fm.ErrGuardFailed:       "guard-failed",
		fm.ErrMultiRefused:      "multi-refused",
		fm.ErrTooLarge:          "too-large",
		fm.ErrBadArguments:      "bad-arguments",
		fm.ErrUnknownMount:      "unknown-mount",
		fm.ErrPluginFault:       "plugin-fault",
		fm.ErrMemberInUse:       "member-in-use",
		fm.ErrUnknownMember:     "unknown-member",
		fm.ErrUnknownMap:        "unknown-map",
		fm.ErrMapRefused:        "map-refused",
		fm.ErrCompacted:         "compacted",
		fm.ErrQuotaExceeded:     "quota-exceeded",
		fm.ErrAccessDenied:      "access-denied",
		fm.ErrUnauthenticated:   "unauthenticated",
		fm.ErrHeld:              "held",
		fm.ErrNotHolder:         "not-holder",
		fm.ErrBadName:           "bad-name",
		fm.ErrLimited:           "limited",
		fm.ErrFull:              "full",
		fm.ErrConfiguration:     "configuration",
		fm.ErrNoServerReachable: "no-server-reachable",
		fm.ErrNoLeader:          "no-leader",
		fm.ErrNoAnswer:          "no-answer",
		fm.ErrOutcomeUnknown:    "outcome-unknown",
		fm.ErrBadReply:          "bad-reply",
		fm.ErrSessionEnded:      "session-ended",
		fm.ErrJeopardy:          "jeopardy",
		fm.ErrRevoked:           "revoked",
		fm.ErrGrantLost:         "grant-lost",
		fm.ErrReleased:          "released",
		fm.ErrMemberLeft:        "member-left",
	} {
		expect(code.Error() == text)
	}
}
