package folkmoot

import "strconv"

// holding is the part of a heartbeat's response about one member.
type holding struct {
	State, Reason       string
	Incarnation, Layout Zxid
	Partitions          []listedReplica
	// Idle is nil without a map, and at a server before 0.1.2.
	Idle []listedReplica
}

func (h holding) isUnknown() bool { return h.State == "unknown" }

type listedReplica struct {
	duty
	listedPreparation
	Partition   PartitionID
	First, Last hexNumber
	Name        *string
}

func (l listedReplica) keys() Keys {
	if l.Name != nil {
		return Keys{Name: *l.Name}
	}
	return Keys{IsRange: true, First: uint64(l.First), Last: uint64(l.Last)}
}

type hexNumber uint64

func (h *hexNumber) UnmarshalText(text []byte) error {
	number, err := strconv.ParseUint(string(text), 16, 64)
	*h = hexNumber(number)
	return err
}

// duty is the member's task for one partition. It is zero if the member has none.
type duty struct {
	State string
	// Move is 0 while a replica that is not ready only waits.
	Token, Move Zxid
}
