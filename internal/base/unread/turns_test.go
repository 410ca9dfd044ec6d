package unread

import (
	"slices"
	"testing"
	"testing/synctest"
)

func TestLargeRepliesAreEncodedInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const unit = MinEncodingSize
		b := Budget{MaxMemory: func() int64 { return 16 * 3 * unit }}
		var started []string
		ends := make(map[string]func())
		for _, reply := range []struct {
			name string
			size int64
		}{{"a", unit}, {"b", unit}, {"huge", 9 * unit}, {"c", unit}, {"small", unit - 1}} {
			go func() {
				end := b.BeginEncoding(reply.size)
				started, ends[reply.name] = append(started, reply.name), end
			}()
			synctest.Wait()
		}
		for _, step := range []struct {
			end  string
			want []string
		}{
			{"small", []string{"a", "b", "small"}},
			{"a", []string{"a", "b", "small"}}, // c would fit, but must not starve the reply before it
			{"b", []string{"a", "b", "small", "huge"}},
			{"huge", []string{"a", "b", "small", "huge", "c"}},
		} {
			ends[step.end]()
			synctest.Wait()
			if !slices.Equal(started, step.want) {
				t.Errorf("after %s: started %v, want %v", step.end, started, step.want)
			}
		}
	})
}
