package folkmoot_test

import (
	"testing"
	"time"

	. "github.com/folkmoot/folkmoot/client/go"
)

func TestAServiceEnsuresItsMap(t *testing.T) {
	group := NewGroup(server(t).Session(t), "ensured")
	_, err := group.EnsureMap(ctx, MapSpec{Ranges: 2, Policy: "absent"})
	Is(t, err, ErrUnknownComponent)
	Must(group.EnsureMap(ctx, MapSpec{Ranges: 3}))
	server(t).Run(t, "partition", "configure", "ensured", "--offline-delay", "2", "--replicas", "2")
	delay := 2 * time.Second
	Equal(t, Must(group.EnsureMap(ctx, MapSpec{Ranges: 4, OfflineDelay: &delay})), false)
	Equal(t, len(Must(group.Router(ctx)).Routes()), 3)
	for _, wrong := range []MapSpec{{Names: []string{"a"}}, {PrepareTimeout: new(time.Duration)}, {MinPartitions: 1}} {
		_, err = group.EnsureMap(ctx, wrong)
		Is(t, err, ErrBadMap)
	}
}

func TestAStoreDeclaresItsData(t *testing.T) {
	group, holds := NewGroup(server(t).Session(t), "declared"), true
	Must(group.EnsureMap(ctx, MapSpec{Ranges: 1, Replicas: 3, HoldsData: &holds, MinReplicas: 3}))
	delay := 300 * time.Second
	Equal(t, Must(group.EnsureMap(ctx, MapSpec{OnLoss: "wait", OfflineDelay: &delay, MinReplicas: 3})), false)
	_, err := group.EnsureMap(ctx, MapSpec{MinReplicas: 4})
	Is(t, err, ErrBadMap)
	_, err = group.EnsureMap(ctx, MapSpec{MinReplicas: -1})
	Is(t, err, ErrBadRequest)
}
