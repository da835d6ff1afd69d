package folkmoot

import "context"

// Join keeps this process a member of a group, and joins again in each new session. While another session has
// the id, it logs that and tries again. When ctx ends, it leaves the group and returns nil. It treats errors
// as [Client.Run] does.
//
// To own partitions, call [Group.Join] in the work of [Client.Run].
func (c *Client) Join(ctx context.Context, group, id string, spec MemberSpec) error {
	if err := checkName(group, id); err != nil {
		return err
	}
	return c.repeat(ctx, func(ctx context.Context, s *Session) error {
		member, err := NewGroup(s, group).Join(ctx, id, spec)
		if err != nil {
			return err
		}
		<-ctx.Done()
		return member.Leave(context.Background())
	})
}
