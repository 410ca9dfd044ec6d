//go:build integration && linux

package redis

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/compat/internal/suite"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

func TestMain(m *testing.M) { suite.Main(suite.Options{}, m.Run) }

const (
	// members is the number of agents, all of which are servers.
	members = 3
	// The databases of each mode.
	eventualDB, strongDB = 0, 1
)

// A cluster is what the clients are tested against: Redis, or meshkv.
type cluster struct {
	name  string
	addrs [members]string // all equal for Redis
	mesh  *agents.Cluster // nil for Redis
}

// Each cluster is started by the first test that needs it, and shared by all of them.
var (
	control = sync.OnceValues(startRedis)
	meshkv  = sync.OnceValues(startMeshkv)
)

// onBoth runs a scenario against Redis and then against meshkv. If it fails on Redis, the
// scenario itself is wrong, and meshkv is not tried.
func onBoth(t *testing.T, scenario func(*testing.T, *cluster)) {
	clusters := []func() (*cluster, error){control, meshkv}
	if _, err := exec.LookPath("redis-server"); err != nil {
		t.Log("SKIPPED: the control run, because redis-server is not installed")
		clusters = clusters[1:]
	}
	for _, get := range clusters {
		c, err := get()
		if err != nil {
			t.Fatal(err)
		}
		if !t.Run(c.name, func(t *testing.T) { scenario(t, c) }) {
			return
		}
	}
}

func startRedis() (*cluster, error) {
	addr, err := suite.StartRedis()
	return &cluster{name: "redis", addrs: [members]string{addr, addr, addr}}, err
}

func startMeshkv() (*cluster, error) {
	mesh, err := suite.NewCluster(agents.Options{Agents: members, Servers: members, Flags: []string{fmt.Sprint("--redis-strong=", strongDB), "--log-level=warn"}})
	if err != nil {
		return nil, err
	}
	addrs, err := freeport.Addrs(members)
	if err != nil {
		return nil, err
	}
	for i, a := range mesh.Agents {
		a.Flags = append(a.Flags, "--redis", addrs[i])
	}
	c := &cluster{name: "meshkv", addrs: [members]string(addrs), mesh: mesh}
	return c, c.startAgents()
}

// startAgents starts the agents that are not running, and waits until every agent accepts
// writes in both modes.
func (c *cluster) startAgents() error {
	ctx := context.Background()
	if err := c.mesh.Start(ctx); err != nil {
		return err
	}
	return agents.Await(ctx, agents.Timeout, "writes", func(ctx context.Context) (err error) {
		for _, addr := range c.addrs {
			for _, db := range []int{eventualDB, strongDB} {
				rdb := goredis.NewClient(&goredis.Options{Addr: addr, DB: db})
				err = errors.Join(err, rdb.Del(ctx, "ready").Err(), rdb.Set(ctx, "ready", 1, time.Second).Err(), rdb.Close())
			}
		}
		return err
	})
}

// killLeader kills the leader of the strong database with SIGKILL, and returns its index.
// The agent restarts when the test ends.
func (c *cluster) killLeader(t *testing.T) (leader int) {
	suite.Await(t, "a leader and all voters", func() error {
		var info struct {
			Leader string
			Voters []struct{ Role string }
		}
		if err := c.mesh.Agents[0].Get(t.Context(), fmt.Sprintf("/v1/keyspaces/redis-%d/strong", strongDB), &info); err != nil {
			return err
		}
		voters := 0
		for _, v := range info.Voters {
			if v.Role == "voter" {
				voters++
			}
		}
		leader = slices.IndexFunc(c.mesh.Agents, func(a *agents.Agent) bool { return a.Name == info.Leader })
		if leader < 0 || voters != members {
			return fmt.Errorf("got %+v", info)
		}
		return nil
	})
	c.mesh.Agents[leader].Kill()
	t.Cleanup(func() { check(t, c.startAgents()) })
	return leader
}

// url returns the URL of a database at an agent.
func (c *cluster) url(agent, db int) string { return fmt.Sprintf("redis://%s/%d", c.addrs[agent], db) }

// clients returns one go-redis client per agent.
func (c *cluster) clients(t *testing.T, db int) (clients [members]*goredis.Client) {
	for i := range clients {
		// A retry could count a request twice, and would hide an error.
		clients[i] = goredis.NewClient(&goredis.Options{Addr: c.addrs[i], DB: db, PoolSize: 20, ReadTimeout: agents.Timeout, MaxRetries: -1})
		t.Cleanup(func() { clients[i].Close() })
	}
	return clients
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// httpGet returns the body of a response or, if that is empty, the cookie that the response
// sets. Any status other than 200 is an error.
func httpGet(url string, cookie ...string) (string, error) {
	request, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	request.Header["Cookie"] = cookie
	response, err := (&http.Client{Timeout: agents.Timeout}).Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", url, response.Status, strings.TrimSpace(string(body)))
	}
	if set := response.Header.Get("Set-Cookie"); set != "" && len(body) == 0 {
		pair, _, _ := strings.Cut(set, ";")
		return pair, err
	}
	return string(body), err
}
