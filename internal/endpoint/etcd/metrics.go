package etcd

import (
	"context"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
)

// metrics counts requests by gRPC method, which is a fixed set of labels.
type metrics struct {
	requests, errors *prometheus.CounterVec
	age              prometheus.GaugeFunc
}

func newMetrics(age func() float64) *metrics {
	return &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "meshkv_api_etcd_requests_total", Help: "gRPC requests from etcd clients. A stream counts as one request.",
		}, []string{"method"}),
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "meshkv_api_etcd_errors_total", Help: "Requests from etcd clients that ended with an error.",
		}, []string{"method"}),
		age: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "meshkv_api_etcd_replica_age_seconds", Help: "Time since the replica that serves serializable reads and watches was last known to be current.",
		}, age),
	}
}

// methodLabel returns the short name of a gRPC method, such as KV/Range or Lock/Lock.
func methodLabel(method string) string { return method[strings.LastIndexByte(method, '.')+1:] }

// record counts a completed request.
func (m *metrics) record(method string, err error) {
	name := methodLabel(method)
	m.requests.WithLabelValues(name).Inc()
	if err != nil {
		m.errors.WithLabelValues(name).Inc()
	}
}

func (m *metrics) call(ctx context.Context, r any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	out, err := next(ctx, r)
	m.record(info.FullMethod, err)
	return out, err
}

func (m *metrics) stream(s any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	err := next(s, stream)
	m.record(info.FullMethod, err)
	return err
}
