//go:build integration && linux

package redis

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/compat/internal/suite"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

// A bridge is a small HTTP server that makes the libraries of another language available to
// these tests. The path of a request names an operation, and its query holds the arguments.
type bridge func() (base string, err error)

var (
	npmBridge    = newBridge("npm", npmCommand)
	pythonBridge = newBridge("python", func() ([]string, error) { return pythonCommand("python/bridge.py") })
)

// A missingError means that the libraries of a language are not installed.
type missingError struct{ error }

func npmCommand() ([]string, error) {
	if err := exec.Command("node", "-e", "require.resolve('redis-semaphore')").Run(); err != nil {
		return nil, missingError{fmt.Errorf("the packages in npm/package.json are not on NODE_PATH: %w", err)}
	}
	return []string{"node", "npm/bridge.js"}, nil
}

// findPython returns the interpreter of the first environment on PATH that has the libraries.
var findPython = sync.OnceValue(func() string {
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		python := filepath.Join(dir, "python3")
		if _, err := os.Stat(filepath.Join(dir, "django-admin")); err == nil && exec.Command(python, "-c", "import limits, django.core.cache.backends.redis").Run() == nil {
			return python
		}
	}
	return ""
})

func pythonCommand(script string) ([]string, error) {
	if findPython() == "" {
		return nil, missingError{errors.New("no Python environment on PATH has Django 4 or later, redis-py and limits")}
	}
	return []string{findPython(), script}, nil
}

func newBridge(name string, command func() ([]string, error)) bridge {
	return sync.OnceValues(func() (string, error) {
		args, err := command()
		if err != nil {
			return "", err
		}
		addrs, err := freeport.Addrs(1)
		if err != nil {
			return "", err
		}
		_, port, _ := strings.Cut(addrs[0], ":")
		d := suite.NewServer(name, args[0], append(args[1:], port)...)
		if err := d.Start(); err != nil {
			return "", err
		}
		base := "http://" + addrs[0] + "/"
		return base, d.Await(context.Background(), agents.Timeout, "readiness", func(context.Context) error {
			_, err := httpGet(base + "ready")
			return err
		})
	})
}

// checkInstalled skips the test if err is a missingError, and fails it on any other error.
func checkInstalled(t *testing.T, err error) {
	t.Helper()
	if _, missing := err.(missingError); missing {
		t.Skip("SKIPPED, NOT TESTED:", err)
	}
	check(t, err)
}

// open starts the bridge if necessary, and returns its base URL.
func (b bridge) open(t *testing.T) string {
	base, err := b()
	checkInstalled(t, err)
	return base
}

// locker returns a lock library behind the bridge.
func (b bridge) locker(library string) func(*testing.T, *cluster) locker {
	return func(t *testing.T, c *cluster) locker {
		base := b.open(t)
		return func(agent int, name string, ttl time.Duration) (*lock, error) {
			query := url.Values{"library": {library}, "url": {c.url(agent, strongDB)}, "key": {name}, "ms": {fmt.Sprint(ttl.Milliseconds())}}
			id, err := httpGet(base + "lock?" + query.Encode())
			if err != nil || id == "held" {
				return nil, err
			}
			operation := func(name string) func() error {
				return func() error {
					_, err := httpGet(base + name + "?id=" + id)
					return err
				}
			}
			return &lock{extend: operation("extend"), release: operation("release")}, nil
		}
	}
}

// limiter returns a rate limiter behind the bridge.
func (b bridge) limiter(library string) func(*testing.T, *cluster) limiter {
	return func(t *testing.T, c *cluster) limiter {
		base := b.open(t)
		return func(client int, key string) (bool, error) {
			query := url.Values{"library": {library}, "url": {c.url(client%members, strongDB)}, "client": {fmt.Sprint(client)}, "key": {key}, "limit": {fmt.Sprint(limit)}}
			reply, err := httpGet(base + "hit?" + query.Encode())
			return reply == "allowed", err
		}
	}
}
