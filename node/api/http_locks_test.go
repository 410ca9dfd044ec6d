package api_test

import (
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// The lock listing shows holders and waiters, and the session listing shows their
// sessions.
func TestLocksAndSessions(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		worker, reader := s.client("worker", "write s", "read s"), s.client("reader", "read s")
		var session struct{ ID string }
		_, answer := s.http("POST", "/v1/session/s", `{"ttl":"1h"}`, &worker)
		if err := json.Unmarshal([]byte(answer), &session); err != nil || session.ID == "" {
			t.Fatalf("session: got %s", answer)
		}
		for _, name := range []string{"b", "a"} {
			if status, answer := s.http("POST", "/v1/lock/s/"+name, `{"session":"`+session.ID+`","value":"me"}`, &worker); status != http.StatusOK {
				t.Fatalf("lock: got %d %s", status, answer)
			}
		}
		_, answer = s.http("GET", "/v1/lock/s", "", &reader)
		if a, b := strings.Index(answer, `"name":"a"`), strings.Index(answer, `"name":"b"`); a < 0 || b < a || !strings.Contains(answer, `"value":"me"`) {
			t.Errorf("locks: got %s", answer)
		}
		if _, answer := s.http("GET", "/v1/lock/s?after=a", "", &reader); strings.Contains(answer, `"name":"a"`) || !strings.Contains(answer, `"name":"b"`) {
			t.Errorf("locks after a: got %s", answer)
		}
		if _, answer := s.http("GET", "/v1/session/s", "", &worker); !strings.Contains(answer, `"ttl":"1h0m0s"`) {
			t.Errorf("sessions for their owner: got %s", answer)
		}
		if _, answer := s.http("GET", "/v1/session/s", "", &reader); !strings.Contains(answer, `"total":1`) || strings.Contains(answer, "ttl") {
			t.Errorf("sessions for a reader: got %s", answer)
		}
		// The listing requires permission on the whole keyspace, wherever it starts.
		part := s.client("part", "read s/a")
		if status, answer := s.http("GET", "/v1/lock/s?after=a", "", &part); status != http.StatusForbidden {
			t.Errorf("for a reader of one lock: got %d %s", status, answer)
		}
	})
}

// Locks with large values are listed in several pages, each with a cursor for the next.
func TestLocksWithLargeValues(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		worker := s.client("worker", "write s", "read s")
		var session struct{ ID string }
		_, answer := s.http("POST", "/v1/session/s", `{"ttl":"1h"}`, &worker)
		if err := json.Unmarshal([]byte(answer), &session); err != nil {
			t.Fatalf("session: got %s", answer)
		}
		all := []string{"a", "b", "c", "d"}
		for _, name := range all {
			body := `{"session":"` + session.ID + `","value":"` + strings.Repeat("v", 600<<10) + `"}`
			if status, answer := s.http("POST", "/v1/lock/s/"+name, body, &worker); status != http.StatusOK {
				t.Fatalf("lock: got %d %.200s", status, answer)
			}
		}
		var got []string
		for after := " "; after != ""; {
			_, answer := s.http("GET", "/v1/lock/s?after="+url.QueryEscape(after), "", &worker)
			var list struct {
				Locks []struct{ Name string }
				After string
			}
			if err := json.Unmarshal([]byte(answer), &list); err != nil || len(list.Locks) == 0 || len(list.Locks) > 2 {
				t.Fatalf("after %q: got %d locks in %.200s", after, len(list.Locks), answer)
			}
			for _, l := range list.Locks {
				got = append(got, l.Name)
			}
			after = list.After
		}
		if !slices.Equal(got, all) {
			t.Errorf("got the locks %q, want %q", got, all)
		}
	})
}
