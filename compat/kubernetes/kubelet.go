package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
)

type m = map[string]any

const nodeName = "made-up"

// makeNode registers a fake Kubernetes node.
func makeNode(ctx context.Context, a *api) error {
	err := a.do(ctx, "POST", "/api/v1/nodes", m{"metadata": m{"name": nodeName}}, nil)
	if err != nil {
		return err
	}
	return a.do(ctx, "PATCH", "/api/v1/nodes/"+nodeName+"/status", m{"status": m{
		"capacity": m{"cpu": "64", "memory": "256Gi", "pods": "500"}, "allocatable": m{"cpu": "64", "memory": "256Gi", "pods": "500"},
		"conditions": []m{{"type": "Ready", "status": "True", "reason": "Made", "message": "up"}},
	}}, nil)
}

// fakeKubelet marks each pod on the fake node as running, and removes terminating pods,
// until ctx is done.
func fakeKubelet(ctx context.Context, a *api) {
	seen := make(map[string]bool)
	for ctx.Err() == nil {
		err := a.watch(ctx, "/api/v1/pods?watch=true&fieldSelector=spec.nodeName="+nodeName, func(ev event) error {
			p := &ev.Object
			path := fmt.Sprintf("/api/v1/namespaces/%s/pods/%s", p.Metadata.Namespace, p.Metadata.Name)
			switch {
			case ev.Type == "ERROR":
				return errors.New("the watch has ended")
			case ev.Type == "DELETED":
				delete(seen, path)
			case p.Metadata.DeletionTimestamp != "":
				return ignoreNotFound(a.do(ctx, "DELETE", path, m{"gracePeriodSeconds": 0}, nil))
			case !seen[path]:
				now := time.Now().UTC().Format(time.RFC3339)
				err := ignoreNotFound(a.do(ctx, "PATCH", path+"/status", m{"status": m{"phase": "Running", "startTime": now, "conditions": []m{
					{"type": "Ready", "status": "True", "lastTransitionTime": now}, {"type": "ContainersReady", "status": "True", "lastTransitionTime": now},
				}}}, nil))
				if seen[path] = err == nil; err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			clear(seen) // the next watch starts with all pods
		}
		select {
		case <-ctx.Done():
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// ignoreNotFound returns nil if err is an HTTP 404, and err otherwise.
func ignoreNotFound(err error) error {
	if s := (*statusError)(nil); errors.As(err, &s) && s.code == http.StatusNotFound {
		return nil
	}
	return err
}
