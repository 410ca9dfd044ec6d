package etcd_test

import (
	"bufio"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/endpoint/etcd"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// normal normalizes a JSON response: it removes protojson's random whitespace, and the
// header that every response has.
func normal(t *testing.T, text string) string {
	t.Helper()
	var v any
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	var strip func(v any)
	strip = func(v any) {
		switch v := v.(type) {
		case map[string]any:
			delete(v, "header")
			for _, field := range v {
				strip(field)
			}
		case []any:
			for _, item := range v {
				strip(item)
			}
		}
	}
	strip(v)
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// TestJSON sends requests as gateway clients do: snake_case names, integers as strings
// and as numbers, and compares without a result field.
func TestJSON(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		url := conn.url
		for _, step := range []struct {
			path, body string
			status     int
			want       string
		}{
			{"/v3/kv/put", `{"key": "YQ==", "value": "MQ=="}`, 200, `{}`},
			{"/v3/kv/put", `{"key": "YQ==", "value": "Mg==", "lease": 0, "prev_kv": true}`, 200,
				`{"prev_kv":{"create_revision":"2","key":"YQ==","mod_revision":"2","value":"MQ==","version":"1"}}`},
			{"/v3/kv/range", `{"key": "YQ==", "sort_order": 0, "serializable": true, "limit": "1", "unknown": 1}`, 200,
				`{"count":"1","kvs":[{"create_revision":"2","key":"YQ==","mod_revision":"3","value":"Mg==","version":"2"}]}`},
			{"/v3/kv/range", `{"key": "eg=="}`, 200, `{}`},
			{"/v3/kv/txn", `{"compare": [{"target": "MOD", "key": "YQ==", "mod_revision": "3"}], "success": [{"request_put": {"key": "Yg==", "value": "MQ=="}}]}`, 200,
				`{"responses":[{"response_put":{}}],"succeeded":true}`},
			{"/v3/kv/txn", `{"compare": [{"target": 2, "key": "YQ==", "mod_revision": 9}], "failure": [{"request_range": {"key": "eg=="}}]}`, 200,
				`{"responses":[{"response_range":{}}]}`},
			{"/v3/lease/grant", `{"TTL": "60", "ID": 77}`, 200, `{"ID":"77","TTL":"60"}`},
			{"/v3/lease/keepalive", `{"ID": "77"}`, 200, `{"result":{"ID":"77","TTL":"60"}}`},
			{"/v3/lease/keepalive", `{"ID": "78"}`, 200, `{"result":{"ID":"78"}}`},
			{"/v3/kv/lease/revoke", `{"ID": "77"}`, 200, `{}`},
			{"/v3/lease/revoke", `{"ID": "77"}`, 404, `{"code":5,"error":"etcdserver: requested lease not found","message":"etcdserver: requested lease not found"}`},
			{"/v3/kv/range", `{"key": "YQ==", "revision": "99"}`, 400,
				`{"code":11,"error":"etcdserver: mvcc: required revision is a future revision","message":"etcdserver: mvcc: required revision is a future revision"}`},
			{"/v3/kv/put", `{`, 400, ""},
			{"/v3beta/kv/range", `{"key": "eg=="}`, 200, `{}`},
			{"/v3/election/resign", `{}`, 500, `{"code":2,"error":"\"leader\" field must be provided","message":"\"leader\" field must be provided"}`},
			{"/v3/no/such", `{}`, 404, ""},
			{"/v3/kv/deleterange", `{"key": "AA==", "range_end": "AA=="}`, 200, `{"deleted":"2"}`},
		} {
			answer, err := conn.http.Post(url+step.path, "application/json", strings.NewReader(step.body))
			if err != nil {
				t.Fatal(err)
			}
			line, _ := bufio.NewReader(answer.Body).ReadString('\n') // the body may end without a newline
			answer.Body.Close()
			if got := normal(t, line); answer.StatusCode != step.status || step.want != "" && got != step.want {
				t.Errorf("%s %s: %d %s, want %d %s", step.path, step.body, answer.StatusCode, got, step.status, step.want)
			}
		}
		for path, want := range map[string]string{"/health": `"health":"true"`, "/version": `"etcdserver":"3.`} {
			_, body := get(t, conn.http, url+path)
			if got := normal(t, body); !strings.Contains(got, want) {
				t.Errorf("%s: %s", path, got)
			}
		}
	})
}

// etcdctl reads the process's memory usage from /metrics.
func TestMetrics(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		if _, text := get(t, conn.http, conn.url+"/metrics"); !strings.Contains(text, "\nprocess_resident_memory_bytes ") {
			t.Errorf("got %.200s", text)
		}
	})
}

// TestJSONWatch reads a watch line by line.
func TestJSONWatch(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		server, conn := watchNode(t, cluster, strongNode())
		change(t, server, put("a", "1"))
		answer, err := conn.http.Post(conn.url+"/v3/watch", "application/json", strings.NewReader(`{"create_request": {"key": "YQ==", "start_revision": "2"}}`))
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		lines := bufio.NewReader(answer.Body)
		next := func() string {
			t.Helper()
			line, err := lines.ReadString('\n')
			if err != nil {
				t.Fatal(err)
			}
			return normal(t, line)
		}
		if got, want := next(), `{"result":{"created":true}}`; got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
		if got, want := next(), `{"result":{"events":[{"kv":{"create_revision":"2","key":"YQ==","mod_revision":"2","value":"MQ==","version":"1"}}]}}`; got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
		change(t, server, remove("a"))
		if got, want := next(), `{"result":{"events":[{"kv":{"key":"YQ==","mod_revision":"3"},"type":"DELETE"}]}}`; got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	})
}

// post sends a request to the gateway, and returns the first line of the response.
func post(conn *endpoint, path, body string) string {
	answer, err := conn.http.Post(conn.url+path, "application/json", strings.NewReader(body))
	if err != nil {
		return err.Error()
	}
	defer answer.Body.Close()
	line, _ := bufio.NewReader(answer.Body).ReadString('\n')
	return line
}

// A lock request without a lease can wait for longer than the TTL of the lease that is
// created for it.
func TestJSONLockWithoutLease(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		post(conn, "/v3/lease/grant", `{"TTL": 600, "ID": 10}`)
		post(conn, "/v3/lock/lock", `{"name": "bA==", "lease": 10}`)
		second := make(chan string, 1)
		go func() { second <- post(conn, "/v3/lock/lock", `{"name": "bA=="}`) }()
		for normal(t, post(conn, "/v3/kv/range", `{"key": "bC8=", "range_end": "bDA=", "count_only": true}`)) != `{"count":"2"}` {
			time.Sleep(time.Millisecond)
		}
		time.Sleep(2 * time.Duration(etcd.OwnLease) * time.Second)
		post(conn, "/v3/lock/unlock", `{"key": "bC9h"}`)
		if got := <-second; !strings.Contains(got, `"key"`) {
			t.Errorf("got %s", got)
		}
	})
}

// TestJSONLock has two clients lock the same name, and elect a leader.
func TestJSONLock(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		post := func(path, body string) string { return post(conn, path, body) }
		want := func(path, body, want string) {
			t.Helper()
			if got := normal(t, post(path, body)); got != want {
				t.Errorf("%s %s: %s, want %s", path, body, got, want)
			}
		}
		for _, id := range []string{"10", "11"} {
			want("/v3/lease/grant", `{"TTL": 60, "ID": `+id+`}`, `{"ID":"`+id+`","TTL":"60"}`)
		}
		want("/v3/lock/lock", `{"name": "bA==", "lease": 10}`, `{"key":"bC9h"}`) // l/a
		second := make(chan string, 1)
		go func() { second <- post("/v3/lock/lock", `{"name": "bA==", "lease": "11"}`) }()
		for normal(t, post("/v3/kv/range", `{"key": "bC9i", "count_only": true}`)) != `{"count":"1"}` { // until l/b is queued
			time.Sleep(time.Millisecond)
		}
		select {
		case got := <-second:
			t.Fatalf("locked twice: %s", got)
		default:
		}
		want("/v3/lock/unlock", `{"key": "bC9h"}`, `{}`)
		if got := normal(t, <-second); got != `{"key":"bC9i"}` {
			t.Fatalf("got %s", got)
		}

		want("/v3/election/leader", `{"name": "ZQ=="}`, `{"code":2,"error":"election: no leader","message":"election: no leader"}`)
		var won struct{ Leader json.RawMessage }
		if err := json.Unmarshal([]byte(post("/v3/election/campaign", `{"name": "ZQ==", "lease": 10, "value": "MQ=="}`)), &won); err != nil {
			t.Fatal(err)
		}
		want("/v3/election/proclaim", `{"leader": `+string(won.Leader)+`, "value": "Mg=="}`, `{}`)
		if got := post("/v3/election/observe", `{"name": "ZQ=="}`); !strings.Contains(got, `"value":"Mg=="`) {
			t.Errorf("observed %s", got)
		}
		want("/v3/election/resign", `{"leader": `+string(won.Leader)+`}`, `{}`)
		want("/v3/election/proclaim", `{"leader": `+string(won.Leader)+`, "value": "Mg=="}`, `{"code":2,"error":"election: not leader","message":"election: not leader"}`)
	})
}

// Cross-site browser requests are rejected.
func TestJSONRejectsCrossSiteRequests(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		for _, c := range []struct {
			host, origin string
			status       int
		}{
			{"localhost", "", 200},
			{"evil.example", "", 403},
			{"localhost", "http://evil.example", 403},
		} {
			r, err := http.NewRequestWithContext(t.Context(), "POST", conn.url+"/v3/kv/range", strings.NewReader(`{"key": "YQ=="}`))
			if err != nil {
				t.Fatal(err)
			}
			r.Host = c.host
			if c.origin != "" {
				r.Header.Set("Origin", c.origin)
			}
			answer, err := conn.http.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			answer.Body.Close()
			if answer.StatusCode != c.status {
				t.Errorf("host %q, origin %q: got %d, want %d", c.host, c.origin, answer.StatusCode, c.status)
			}
		}
	})
}
