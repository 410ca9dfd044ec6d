package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// A script is the workload. Each round runs it in a new namespace.
type script struct {
	c       *cluster
	out     io.Writer
	configs int // config maps per round
	pods    int

	manifests string // directory of manifests that the API server must accept, if any
}

const definition = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: things.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: things, singular: thing, kind: Thing}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, x-kubernetes-preserve-unknown-fields: true}}}}
`

// setUp creates the objects that all rounds share.
func (s *script) setUp(ctx context.Context) error {
	if err := makeNode(ctx, s.c.api); err != nil {
		return fmt.Errorf("make a node: %w", err)
	}
	if _, err := s.c.run(ctx, definition, "apply", "-f", "-"); err != nil {
		return err
	}
	// "kubectl wait" fails instead of waiting while the definition has no conditions yet.
	limit, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	if err := until(limit, "the custom resource to be established", func() error {
		_, err := s.c.run(limit, "", "wait", "--for=condition=Established", "--timeout=60s", "crd/things.example.com")
		return err
	}); err != nil {
		return err
	}
	if s.manifests == "" {
		return nil
	}
	resp, err := s.c.run(ctx, "", "apply", "--dry-run=server", "--validate=strict", "-f", s.manifests)
	fmt.Fprint(s.out, resp)
	return err
}

// round creates a namespace with objects of each kind, verifies them, and deletes it.
func (s *script) round(ctx context.Context, ns string) error {
	steps := []struct {
		name string
		do   func(ctx context.Context, ns string) error
	}{
		{"namespace", s.namespace}, {"config maps", s.configMaps}, {"pages", s.pages}, {"custom resources", s.things},
		{"deployment", s.deployment}, {"deletion", s.deletion},
	}
	for _, step := range steps {
		start := time.Now()
		if err := step.do(ctx, ns); err != nil {
			return fmt.Errorf("%s: %s: %w", ns, step.name, err)
		}
		fmt.Fprintf(s.out, "%s: %-16s %6.1fs\n", ns, step.name, time.Since(start).Seconds())
	}
	return nil
}

func (s *script) namespace(ctx context.Context, ns string) error {
	return until(ctx, "the creation of the namespace", func() error {
		return ignoreExists(s.c.api.do(ctx, "POST", "/api/v1/namespaces", m{"metadata": m{"name": ns}}, nil))
	})
}

// ignoreExists returns nil if err says that the object already exists, which happens
// when a response was lost.
func ignoreExists(err error) error {
	if status := (*statusError)(nil); errors.As(err, &status) && status.code == http.StatusConflict && strings.Contains(status.body, "AlreadyExists") {
		return nil
	}
	return err
}

// configMaps creates the config maps, modifies some and deletes one. A concurrent watch
// must end up with the same state as a list.
func (s *script) configMaps(ctx context.Context, ns string) error {
	path := "/api/v1/namespaces/" + ns + "/configmaps"
	follow := &follower{a: s.c.api, path: path, state: make(map[string]string)}
	watching, stop := context.WithCancel(ctx)
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()
	work.Go(func() { follow.run(watching) })

	names := make(chan string)
	errs := make(chan error, 8)
	var writers sync.WaitGroup
	for range cap(errs) {
		writers.Go(func() {
			var first error
			for name := range names {
				body := m{"metadata": m{"name": name}, "data": m{"text": strings.Repeat(name+" ", 40)}}
				if err := until(ctx, "the creation of "+name, func() error { return ignoreExists(s.c.api.do(ctx, "POST", path, body, nil)) }); err != nil && first == nil {
					first = err
				}
			}
			errs <- first
		})
	}
	for i := range s.configs {
		names <- fmt.Sprintf("c%05d", i)
	}
	close(names)
	writers.Wait()
	close(errs)
	for err := range errs {
		if err != nil {
			return err
		}
	}
	for i := range 20 {
		one := fmt.Sprintf("%s/c%05d", path, i)
		if err := until(ctx, "the update of "+one, func() error { return s.c.api.do(ctx, "PATCH", one, m{"data": m{"text": "new"}}, nil) }); err != nil {
			return err
		}
	}
	if err := until(ctx, "the deletion of a config map", func() error { return ignoreNotFound(s.c.api.do(ctx, "DELETE", path+"/c00000", nil, nil)) }); err != nil {
		return err
	}
	limit, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return until(limit, "the watch's state to match a list", func() error {
		want := make(map[string]string)
		if _, err := s.read(limit, path, 0, func(o *object) { want[o.Metadata.Name] = o.Metadata.ResourceVersion }); err != nil {
			return err
		}
		if got := follow.now(); !maps.Equal(got, want) {
			return fmt.Errorf("%d objects, the list has %d", len(got), len(want))
		}
		return nil
	})
}

// read calls each for every object at path, in pages of limit unless that is 0. It
// returns the number of pages.
func (s *script) read(ctx context.Context, path string, limit int, each func(*object)) (pages int, err error) {
	for next := ""; ; {
		var page list
		if err := s.c.api.do(ctx, "GET", fmt.Sprintf("%s?limit=%d&continue=%s", path, limit, url.QueryEscape(next)), nil, &page); err != nil {
			return pages, err
		}
		for i := range page.Items {
			each(&page.Items[i])
		}
		pages++
		if next = page.Metadata.Continue; next == "" {
			return pages, nil
		}
	}
}

func (s *script) pages(ctx context.Context, ns string) error {
	return until(ctx, "a paginated list", func() error {
		names := make(map[string]bool)
		pages, err := s.read(ctx, "/api/v1/namespaces/"+ns+"/configmaps", 100, func(o *object) { names[o.Metadata.Name] = true })
		// One config map was deleted, but each namespace has an extra one with the API
		// server's certificate.
		if err == nil && (len(names) != s.configs || pages != (s.configs+99)/100) {
			err = fmt.Errorf("%d config maps in %d pages, want %d", len(names), pages, s.configs)
		}
		return err
	})
}

func (s *script) things(ctx context.Context, ns string) error {
	var text strings.Builder
	for i := range 20 {
		fmt.Fprintf(&text, "---\napiVersion: example.com/v1\nkind: Thing\nmetadata: {name: t%d, namespace: %s}\nspec: {size: %d}\n", i, ns, i)
	}
	return until(ctx, "the custom resources", func() error {
		if _, err := s.c.run(ctx, text.String(), "apply", "-f", "-"); err != nil {
			return err
		}
		out, err := s.c.run(ctx, "", "get", "things", "-n", ns, "-o", "name")
		if n := strings.Count(out, "\n"); err == nil && n != 20 {
			err = fmt.Errorf("%d things, want 20", n)
		}
		return err
	})
}

// deployment creates a deployment, and waits until its pods are created, scheduled and
// reported as running.
func (s *script) deployment(ctx context.Context, ns string) error {
	body := m{"metadata": m{"name": "web"}, "spec": m{"replicas": s.pods, "selector": m{"matchLabels": m{"app": "web"}}, "template": m{
		"metadata": m{"labels": m{"app": "web"}},
		"spec":     m{"containers": []m{{"name": "c", "image": "none"}}, "tolerations": []m{{"operator": "Exists"}}},
	}}}
	path := "/apis/apps/v1/namespaces/" + ns + "/deployments"
	if err := until(ctx, "the creation of the deployment", func() error { return ignoreExists(s.c.api.do(ctx, "POST", path, body, nil)) }); err != nil {
		return err
	}
	return until(ctx, "the rollout", func() error {
		_, err := s.c.run(ctx, "", "rollout", "status", "-n", ns, "deployment/web", "--timeout=60s")
		return err
	})
}

// deletion deletes the deployment and its dependents, and then the namespace.
func (s *script) deletion(ctx context.Context, ns string) error {
	path := "/apis/apps/v1/namespaces/" + ns + "/deployments/web"
	if err := until(ctx, "the deletion of the deployment", func() error {
		return ignoreNotFound(s.c.api.do(ctx, "DELETE", path, m{"propagationPolicy": "Foreground"}, nil))
	}); err != nil {
		return err
	}
	err := until(ctx, "the deletion of the pods", func() error {
		var left list
		err := s.c.api.do(ctx, "GET", "/api/v1/namespaces/"+ns+"/pods", nil, &left)
		if err == nil && len(left.Items) > 0 {
			err = fmt.Errorf("%d", len(left.Items))
		}
		return err
	})
	if err != nil {
		return err
	}
	return until(ctx, "the deletion of the namespace", func() error {
		_, err := s.c.run(ctx, "", "delete", "namespace", ns, "--ignore-not-found", "--timeout=60s")
		return err
	})
}

// A follower mirrors the objects at a path with list and watch, like a Kubernetes
// informer.
type follower struct {
	a    *api
	path string

	mu    sync.Mutex
	state map[string]string // resource versions by object name
}

func (f *follower) run(ctx context.Context) {
	version := ""
	for ctx.Err() == nil {
		if version == "" {
			var all list
			if err := f.a.do(ctx, "GET", f.path, nil, &all); err != nil {
				continue
			}
			f.mu.Lock()
			clear(f.state)
			for _, o := range all.Items {
				f.state[o.Metadata.Name] = o.Metadata.ResourceVersion
			}
			f.mu.Unlock()
			version = all.Metadata.ResourceVersion
		}
		err := f.a.watch(ctx, f.path+"?watch=true&allowWatchBookmarks=true&resourceVersion="+version, func(ev event) error {
			if ev.Type == "ERROR" {
				return errors.New("the watch cannot be resumed")
			}
			version = ev.Object.Metadata.ResourceVersion
			f.mu.Lock()
			defer f.mu.Unlock()
			switch ev.Type {
			case "DELETED":
				delete(f.state, ev.Object.Metadata.Name)
			case "ADDED", "MODIFIED":
				f.state[ev.Object.Metadata.Name] = version
			}
			return nil
		})
		if err != nil && ctx.Err() == nil {
			version = ""
		}
	}
}

func (f *follower) now() map[string]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.state)
}

// until repeats a step until it succeeds, because a request can fail while the store is
// killed, and controllers work in the background.
func until(ctx context.Context, what string, step func() error) error {
	return agents.Await(ctx, roundTimeout, what, func(context.Context) error { return step() })
}
