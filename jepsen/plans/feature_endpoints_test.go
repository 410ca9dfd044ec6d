//go:build linux

package plans

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/meshkv/meshkv/internal/testutil/operator"
)

const (
	// movedFeature uses the Consul keys under movedPrefix, which moves between stateSpace and configSpace.
	movedFeature = "consul-prefix"
	movedPrefix  = "moved/"

	redisFeature = "redis-keys"
)

// endpointFeatures returns the features whose clients use HTTP, or the protocol of Consul, etcd or Redis.
func (r *faultRun) endpointFeatures() []*feature {
	moved := r.consulKeys(movedFeature, movedPrefix)
	moved.setUp = func() { r.movePrefix(operator.Step{}) }
	locks := r.redisKeys("redis-locks", stateSpace)
	locks.record = lockRecord
	locks.put = func(ctx context.Context, n *managedNode, key, value string) error { // hands the lock to a new holder
		const year = 365 * 24 * 3600 // a server that restarts with a fast clock may shorten a TTL by the clock's error
		key = locks.prefix + key
		_, err := r.askRedis(ctx, n, stateSpace, "MULTI", "DEL "+key, fmt.Sprintf("SET %s %s NX EX %d", key, value, year), "EXEC")
		return err
	}
	return []*feature{
		r.httpKeys(), r.consulKeys("consul-keys", "consul-keys/"), moved, r.etcdKeys(),
		r.redisKeys(redisFeature, appSpace), r.redisKeys("redis-strong-keys", stateSpace), locks,
	}
}

// askHTTP returns the body of the response, or "" if a GET finds nothing.
func (r *faultRun) askHTTP(ctx context.Context, n *managedNode, port uint16, method, path, body string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://localhost"+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	transport := http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return r.dialPort(ctx, n, port) },
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	switch {
	case resp.StatusCode == http.StatusNotFound && method == http.MethodGet:
		return "", nil
	case resp.StatusCode != http.StatusOK:
		return "", fmt.Errorf("status %d: %s", resp.StatusCode, text)
	}
	return string(text), err
}

// overHTTP completes a feature whose keys are the resources under a path. The query applies to puts.
func (r *faultRun) overHTTP(f *feature, port uint16, path, query string) *feature {
	f.put = func(ctx context.Context, n *managedNode, key, value string) error {
		_, err := r.askHTTP(ctx, n, port, http.MethodPut, path+key+query, value)
		return err
	}
	f.remove = func(ctx context.Context, n *managedNode, key string) error {
		_, err := r.askHTTP(ctx, n, port, http.MethodDelete, path+key, "")
		return err
	}
	f.get = func(ctx context.Context, n *managedNode, key string) (string, error) {
		return r.askHTTP(ctx, n, port, http.MethodGet, path+key, "")
	}
	return f
}

func (r *faultRun) httpKeys() *feature {
	f := &feature{name: "http-keys", keyspace: appSpace, prefix: "http-keys/"}
	return r.overHTTP(f, apiPort, "/v1/kv/"+f.path(""), "")
}

// consulKeys returns a feature whose keys must keep their flags too.
func (r *faultRun) consulKeys(name, prefix string) *feature {
	const flags = 42
	f := r.overHTTP(&feature{name: name, keyspace: stateSpace, prefix: prefix}, consulPort, "/v1/kv/"+prefix+"db/", fmt.Sprint("?flags=", flags))
	f.prefix += "db/"
	getJSON := f.get
	f.get = func(ctx context.Context, n *managedNode, key string) (string, error) {
		body, err := getJSON(ctx, n, key)
		if err != nil || body == "" {
			return operator.Absent, err
		}
		var entries [1]struct {
			Value []byte
			Flags int
		}
		err = json.Unmarshal([]byte(body), &entries)
		if entries[0].Flags != flags {
			return fmt.Sprintf("%s with flags %d", entries[0].Value, entries[0].Flags), err
		}
		return string(entries[0].Value), err
	}
	return f
}

// askRedis sends commands one at a time, and returns the last value in their replies. It does
// without go-redis, which shares its timers between the bubbles of virtual time.
func (r *faultRun) askRedis(ctx context.Context, n *managedNode, keyspace string, lines ...string) (value string, err error) {
	conn, err := r.dialPort(ctx, n, redisPort)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if keyspace == stateSpace {
		lines = append([]string{"SELECT 1"}, lines...)
	}
	replies := bufio.NewScanner(conn)
	for _, line := range lines {
		if _, err := io.WriteString(conn, line+"\r\n"); err != nil {
			return "", err
		}
		for unread := 1; unread > 0; unread-- {
			if !replies.Scan() {
				return "", cmp.Or(replies.Err(), io.ErrUnexpectedEOF)
			}
			switch value = replies.Text(); {
			case value == "$-1":
				value = operator.Absent
			case strings.HasPrefix(value, "-"):
				return "", errors.New(value)
			case strings.HasPrefix(value, "$"):
				unread++
			case strings.HasPrefix(value, "*"):
				items, _ := strconv.Atoi(value[1:])
				unread += items
			}
		}
	}
	return value, nil
}

func (r *faultRun) redisKeys(name, keyspace string) *feature {
	f := &feature{name: name, keyspace: keyspace, prefix: name + "/"}
	f.put = func(ctx context.Context, n *managedNode, key, value string) error {
		_, err := r.askRedis(ctx, n, keyspace, "SET "+f.prefix+key+" "+value)
		return err
	}
	f.remove = func(ctx context.Context, n *managedNode, key string) error {
		_, err := r.askRedis(ctx, n, keyspace, "DEL "+f.prefix+key)
		return err
	}
	f.get = func(ctx context.Context, n *managedNode, key string) (string, error) {
		return r.askRedis(ctx, n, keyspace, "GET "+f.prefix+key)
	}
	return f
}

func (r *faultRun) etcdKeys() *feature {
	f := &feature{name: "etcd-keys", keyspace: stateSpace, prefix: "etcd-keys/"}
	invoke := func(ctx context.Context, n *managedNode, method string, request, response any) error {
		conn, err := grpc.NewClient("passthrough:///localhost", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return r.dialPort(ctx, n, etcdPort) }))
		if err != nil {
			return err
		}
		defer conn.Close()
		return conn.Invoke(ctx, "/etcdserverpb.KV/"+method, request, response)
	}
	f.put = func(ctx context.Context, n *managedNode, key, value string) error {
		return invoke(ctx, n, "Put", &etcdserverpb.PutRequest{Key: []byte(f.prefix + key), Value: []byte(value)}, new(etcdserverpb.PutResponse))
	}
	f.remove = func(ctx context.Context, n *managedNode, key string) error {
		return invoke(ctx, n, "DeleteRange", &etcdserverpb.DeleteRangeRequest{Key: []byte(f.prefix + key)}, new(etcdserverpb.DeleteRangeResponse))
	}
	f.get = func(ctx context.Context, n *managedNode, key string) (string, error) {
		var found etcdserverpb.RangeResponse
		err := invoke(ctx, n, "Range", &etcdserverpb.RangeRequest{Key: []byte(f.prefix + key)}, &found)
		if err != nil || len(found.Kvs) == 0 {
			return operator.Absent, err
		}
		return string(found.Kvs[0].Value), nil
	}
	return f
}

// movePrefix moves the Consul prefix to the keyspace in which it is not. Its clients must notice nothing.
func (r *faultRun) movePrefix(s operator.Step) (skipped string) {
	at, prefix := r.operatorAt(s), "none"
	defer r.workIfBusy(s)()
	if r.feature(movedFeature).keyspace == stateSpace {
		prefix = movedPrefix
		r.succeed(at, "del", "--prefix", configSpace+"/db/") // the copy from the last move is out of date
	}
	r.succeed(at, "keyspace", "set", configSpace, "--consul-keyspace", stateSpace, "--consul-prefix", prefix)
	r.finishMove(at, prefix)
	return ""
}

// finishMove does what must follow a successful "keyspace set --consul-prefix".
func (r *faultRun) finishMove(at *managedNode, prefix string) {
	f := r.feature(movedFeature)
	f.inScope = true
	if r.saved != nil {
		r.saved.noteMove(f)
	}
	if prefix == movedPrefix {
		f.locate(configSpace)
	} else {
		f.locate(stateSpace)
		r.succeed(at, "keyspace", "thaw", configSpace)
	}
}

// locate records which keyspace has the keys of movedFeature.
func (f *feature) locate(keyspace string) {
	f.keyspace, f.prefix = keyspace, strings.TrimPrefix(f.prefix, movedPrefix)
	if keyspace == stateSpace {
		f.prefix = movedPrefix + f.prefix
	}
}
