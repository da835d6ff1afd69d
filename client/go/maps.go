package folkmoot

import (
	"context"
	"time"
)

// MapSpec is the partition map that a service needs, with the settings of `folkmoot partition create`. A
// zero value keeps the present setting, or gives a new map the default.
type MapSpec struct {
	// Ranges or Names are the partitions of a new map. Without both, the map must exist.
	Ranges int      `json:"ranges,omitempty"`
	Names  []string `json:"names,omitempty"`
	// Policy is an installed rebalancer, as "NAME" or "NAME@VERSION", or "none".
	Policy string `json:"policy,omitempty"`
	// PolicyConfig is sent as JSON, or unchanged if it is a string.
	PolicyConfig any `json:"policy_config,omitempty"`
	// HoldsData says whether the members hold the only copies of the data. It selects the defaults of OnLoss,
	// OfflineDelay and PrepareTimeout.
	HoldsData *bool `json:"holds_data,omitempty"`
	// MinReplicas is the number of ready replicas, including the owner's, that a write needs.
	MinReplicas int `json:"min_replicas,omitempty"`
	// OnLoss is "continue" or "wait".
	OnLoss string `json:"on_loss,omitempty"`
	// MinPartitions and MaxPartitions let the policy merge and split. FixedRanges removes both.
	MinPartitions int  `json:"min_partitions,omitempty"`
	MaxPartitions int  `json:"max_partitions,omitempty"`
	FixedRanges   bool `json:"fixed_ranges,omitempty"`

	Replicas               int            `json:"replicas,omitempty"`
	Readiness              *bool          `json:"readiness,omitempty"`
	OfflineDelay           *time.Duration `json:"-"`
	PrepareTimeout         *time.Duration `json:"-"`
	RevokeTimeout          *time.Duration `json:"-"`
	MinResidence           *time.Duration `json:"-"`
	MovesInFlightMax       int            `json:"moves_in_flight_max,omitempty"`
	MemberMovesInFlightMax int            `json:"member_moves_in_flight_max,omitempty"`
	BalancePerMinute       *int           `json:"balance_per_minute,omitempty"`
	RecoveryPerMinute      int            `json:"recovery_per_minute,omitempty"`
	ApprovalPercent        *int           `json:"approval_percent,omitempty"`
}

func (m MapSpec) body() ([]byte, error) {
	millis := func(d *time.Duration) any {
		if d == nil {
			return nil
		}
		return d.Milliseconds()
	}
	return marshal(struct {
		MapSpec
		OfflineDelay   any `json:"offline_delay_ms,omitempty"`
		PrepareTimeout any `json:"prepare_timeout_ms,omitempty"`
		RevokeTimeout  any `json:"revoke_timeout_ms,omitempty"`
		MinResidence   any `json:"min_residence_ms,omitempty"`
	}{m, millis(m.OfflineDelay), millis(m.PrepareTimeout), millis(m.RevokeTimeout), millis(m.MinResidence)})
}

// EnsureMap creates or configures the group's partition map atomically. An existing map keeps its
// partitions, so each process can call this at its start.
//
// It reports whether anything has changed. After a lost response, that refers to the last attempt.
func (g *Group) EnsureMap(ctx context.Context, spec MapSpec) (bool, error) {
	if err := checkName(g.name); err != nil {
		return false, err
	}
	body, err := spec.body()
	if err != nil {
		return false, ErrBadArguments.because("JSON cannot represent the configuration of the policy: %w", err)
	}
	result := g.putMap(ctx, body)
	switch {
	case result.err != nil && result.status == 0:
		return false, result.err.unknown()
	case result.status == 405:
		return false, ErrUpgradeNeeded.because("the server has an earlier release: upgrade all servers")
	case result.isBadRequest() && (spec.HoldsData != nil || spec.MinReplicas != 0) && g.lacksDataSettings(ctx):
		return false, ErrUpgradeNeeded.because("HoldsData and MinReplicas need a later release: upgrade all servers")
	}
	var ensured struct{ Changed bool }
	err = result.decode(&ensured).plain()
	return ensured.Changed, err
}

func (g *Group) putMap(ctx context.Context, body []byte) response {
	return g.session.sendToAny(ctx, request{method: "PUT", path: g.route() + "/map", body: body, mayBlock: true}, nil)
}

// lacksDataSettings reports whether the server rejects their keys, even in a request that changes nothing.
func (g *Group) lacksDataSettings(ctx context.Context) bool {
	return g.putMap(ctx, []byte(`{"holds_data":null}`)).isBadRequest()
}

func (r response) isBadRequest() bool {
	return r.err != nil && r.err.Code == ErrBadRequest
}
