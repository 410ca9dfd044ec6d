package main

import (
	"context"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/workqueue"

	"github.com/meshkv/meshkv/node"
)

// host links the transport and the work queue of a Kubernetes controller.
func host(_ context.Context, _ *node.Node) {
	must(rest.HTTPClientFor(&rest.Config{Host: "127.0.0.1:1"}))
	workqueue.NewTypedRateLimitingQueue(workqueue.DefaultTypedControllerRateLimiter[string]()).ShutDown()
}
