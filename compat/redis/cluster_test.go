//go:build integration && linux

package redis

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

const (
	// agents is the number of agents, all of which are servers.
	agents = 3
	// The databases of each mode.
	eventualDB, strongDB = 0, 1
	// timeout bounds every wait. It is generous, because CI machines are slow.
	timeout = 2 * time.Minute
)

// A cluster is what the clients are tested against: Redis, or meshkv.
type cluster struct {
	name   string
	addrs  [agents]string    // all equal for Redis
	agents [agents]*exec.Cmd // nil for Redis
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

// start runs a program until the tests exit, and appends its output to the file NAME.log.
func start(name, program string, args ...string) (*exec.Cmd, error) {
	log, err := os.OpenFile(filepath.Join(workDir, name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd := exec.Command(program, args...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd, cmd.Start()
}

func startRedis() (*cluster, error) {
	const addr = "127.0.0.1:6379"
	c := &cluster{name: "redis", addrs: [agents]string{addr, addr, addr}}
	if _, err := start("redis", "redis-server", "--bind", "127.0.0.1", "--save", "", "--dir", workDir, "--loglevel", "warning"); err != nil {
		return nil, err
	}
	return c, c.awaitReady()
}

func startMeshkv() (*cluster, error) {
	c := &cluster{name: "meshkv"}
	for i := range agents {
		if err := c.startAgent(i); err != nil {
			return nil, err
		}
	}
	return c, c.awaitReady()
}

func agentName(i int) string   { return fmt.Sprintf("n%d", i+1) }
func httpAddress(i int) string { return fmt.Sprintf("127.0.0.1:%d", 7961+i) }

func (c *cluster) startAgent(i int) (err error) {
	name := agentName(i)
	c.addrs[i] = fmt.Sprintf("127.0.0.1:%d", 6381+i)
	c.agents[i], err = start(name, filepath.Join(workDir, "meshkv"), "agent", "--name="+name, "--data-dir="+filepath.Join(workDir, name),
		fmt.Sprintf("--bind=127.0.0.1:%d", 7951+i), "--join=127.0.0.1:7951,127.0.0.1:7952,127.0.0.1:7953", "--http="+httpAddress(i),
		"--server", "--bootstrap-servers=n1,n2,n3", "--redis="+c.addrs[i], fmt.Sprint("--redis-strong=", strongDB), "--log-level=warn")
	return err
}

// awaitReady waits until every agent accepts writes in both modes.
func (c *cluster) awaitReady() error {
	return await(func() (err error) {
		for i := range agents {
			for _, db := range []int{eventualDB, strongDB} {
				rdb := goredis.NewClient(&goredis.Options{Addr: c.addrs[i], DB: db})
				err = errors.Join(err, rdb.Del(context.Background(), "ready").Err(), rdb.Set(context.Background(), "ready", 1, time.Second).Err(), rdb.Close())
			}
		}
		return err
	})
}

// killLeader kills the leader of the strong database with SIGKILL, and returns its index.
// The agent restarts when the test ends.
func (c *cluster) killLeader(t *testing.T) (leader int) {
	check(t, await(func() error {
		var info struct {
			Leader string
			Voters []struct{ Role string }
		}
		text, err := httpGet(fmt.Sprintf("http://%s/v1/keyspaces/redis-%d/strong", httpAddress(0), strongDB))
		if err = errors.Join(err, json.Unmarshal([]byte(text), &info)); err != nil {
			return err
		}
		voters := 0
		for i, v := range info.Voters {
			if v.Role == "voter" {
				voters++
			}
			if agentName(i) == info.Leader {
				leader = i
			}
		}
		if info.Leader == "" || voters != agents {
			return fmt.Errorf("the keyspace lacks a leader or a voter: %s", text)
		}
		return nil
	}))
	check(t, c.agents[leader].Process.Kill())
	c.agents[leader].Wait() // reports the signal as an error
	t.Cleanup(func() {
		check(t, c.startAgent(leader))
		check(t, c.awaitReady())
	})
	return leader
}

// url returns the URL of a database at an agent.
func (c *cluster) url(agent, db int) string { return fmt.Sprintf("redis://%s/%d", c.addrs[agent], db) }

// clients returns one go-redis client per agent.
func (c *cluster) clients(t *testing.T, db int) (clients [agents]*goredis.Client) {
	for i := range clients {
		// A retry could count a request twice, and would hide an error.
		clients[i] = goredis.NewClient(&goredis.Options{Addr: c.addrs[i], DB: db, PoolSize: 20, ReadTimeout: timeout, MaxRetries: -1})
		t.Cleanup(func() { clients[i].Close() })
	}
	return clients
}

// await polls until f succeeds, and returns its last error if it does not within timeout.
func await(f func() error) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(20 * time.Millisecond) {
		if err := f(); err == nil || time.Now().After(deadline) {
			return err
		}
	}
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
	response, err := (&http.Client{Timeout: timeout}).Do(request)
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
