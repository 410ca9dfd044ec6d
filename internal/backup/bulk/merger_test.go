package bulk

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
)

// A stubKeyspace answers each Update with the result of its update function.
type stubKeyspace struct {
	client.Keyspace
	update func(ctx context.Context, key string) error
}

func (k stubKeyspace) Name() string { return "net" }

func (k stubKeyspace) Update(ctx context.Context, changes []client.Change, _ *client.UpdateOptions) (client.Version, error) {
	return client.Version{}, k.update(ctx, changes[0].Key)
}

func stubTarget(update func(ctx context.Context, key string) error) *Target {
	return &Target{Conn: new(Conn), Keyspace: stubKeyspace{update: update}}
}

// A Merger retries a batch while the node is overloaded.
func TestMergerRetriesWhenOverloaded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		refusals := 2
		m := Merger{Target: stubTarget(func(context.Context, string) error {
			if refusals > 0 {
				refusals--
				return client.ErrOverloaded
			}
			return nil
		})}
		err := m.add(t.Context(), []client.Change{{Verb: client.VerbPut, Key: "a"}})
		if err := errors.Join(err, m.flush(t.Context())); err != nil || refusals > 0 {
			t.Errorf("got %v with %d rejections left", err, refusals)
		}
	})
}
