package traces

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// supported maps each supported environment variable to a function that validates its
// value. Where the function accepts any value, the OpenTelemetry SDK reports invalid
// values itself. Each OTLP variable also has a form for traces only, such as
// OTEL_EXPORTER_OTLP_TRACES_HEADERS.
var supported = map[string]func(string) bool{
	"OTEL_EXPORTER_OTLP_ENDPOINT":           anyValue,
	"OTEL_EXPORTER_OTLP_PROTOCOL":           oneOf("http/protobuf", "http/json"),
	"OTEL_EXPORTER_OTLP_HEADERS":            anyValue,
	"OTEL_EXPORTER_OTLP_TIMEOUT":            isCount,
	"OTEL_EXPORTER_OTLP_COMPRESSION":        oneOf("gzip", "none"),
	"OTEL_EXPORTER_OTLP_CERTIFICATE":        anyValue,
	"OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE": anyValue,
	"OTEL_EXPORTER_OTLP_CLIENT_KEY":         anyValue,
	"OTEL_SERVICE_NAME":                     anyValue,
	"OTEL_RESOURCE_ATTRIBUTES":              anyValue,
	"OTEL_TRACES_SAMPLER":                   anyValue,
	"OTEL_TRACES_SAMPLER_ARG":               anyValue,
	"OTEL_BSP_SCHEDULE_DELAY":               isCount,
	"OTEL_BSP_EXPORT_TIMEOUT":               isCount,
	"OTEL_BSP_MAX_QUEUE_SIZE":               isCount,
	"OTEL_BSP_MAX_EXPORT_BATCH_SIZE":        isCount,
	"OTEL_ATTRIBUTE_COUNT_LIMIT":            isCount,
	"OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT":     isCount,
	"OTEL_PROPAGATORS":                      oneOf("tracecontext", "tracecontext,baggage", "baggage,tracecontext"),
	"OTEL_SDK_DISABLED":                     oneOf("false", "False", "FALSE"),
	"OTEL_TRACES_EXPORTER":                  oneOf("otlp"),
	"OTEL_METRICS_EXPORTER":                 oneOf("none"),
	"OTEL_LOGS_EXPORTER":                    oneOf("none"),
}

func anyValue(string) bool { return true }

func oneOf(values ...string) func(string) bool {
	return func(value string) bool { return slices.Contains(values, value) }
}

func isCount(value string) bool {
	n, err := strconv.Atoi(value)
	return err == nil && n >= 0
}

// general converts the name of a trace-specific or span-specific variable to the name
// of the general variable that it overrides.
var general = strings.NewReplacer("_OTLP_TRACES_", "_OTLP_", "_SPAN_ATTRIBUTE_", "_ATTRIBUTE_")

// forTraces returns the name of the variable that overrides an OTLP variable for traces.
func forTraces(name string) string { return strings.Replace(name, "_OTLP_", "_OTLP_TRACES_", 1) }

func lookup(getenv func(string) string, name string) string {
	return cmp.Or(getenv(forTraces(name)), getenv(name))
}

// endpointOf returns the URL that receives spans, or nil if none is configured.
func endpointOf(getenv func(string) string) (*url.URL, error) {
	const base = "OTEL_EXPORTER_OTLP_ENDPOINT"
	name := forTraces(base)
	if getenv(name) == "" {
		name = base
	}
	if getenv(name) == "" {
		return nil, nil
	}
	u, err := url.Parse(strings.TrimSpace(getenv(name)))
	switch {
	case err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https":
		return nil, fmt.Errorf("%s is not a URL such as http://localhost:4318", name) // omit err, which could reveal a password in the URL
	case name == base:
		u.Path, u.RawPath = strings.TrimSuffix(u.Path, "/")+"/v1/traces", ""
	case u.Path == "":
		u.Path = "/"
	}
	return u, nil
}

// checkEnvironment returns a warning for each OTEL_* variable that has no effect. The
// argument endpoint is nil if no endpoint is configured.
func checkEnvironment(environ []string, endpoint *url.URL) (warnings []string) {
	for _, pair := range slices.Sorted(slices.Values(environ)) {
		name, value, _ := strings.Cut(pair, "=")
		if !strings.HasPrefix(name, "OTEL_") || value == "" {
			continue
		}
		switch valid := supported[general.Replace(name)]; {
		case valid == nil:
			warnings = append(warnings, fmt.Sprintf("ignoring %s: meshkv does not support this variable", name))
		case value == "grpc" && !valid(value):
			warnings = append(warnings, fmt.Sprintf("ignoring %s=grpc: meshkv sends spans over HTTP, so the endpoint must be the collector's HTTP port, usually 4318", name))
		case !valid(value): // printing the value is safe: variables that may hold secrets always pass validation
			warnings = append(warnings, fmt.Sprintf("ignoring %s=%q: meshkv does not support this value", name, value))
		case endpoint == nil && value != "none":
			warnings = append(warnings, fmt.Sprintf("ignoring %s: tracing is disabled; set OTEL_EXPORTER_OTLP_ENDPOINT to enable it", name))
		}
	}
	return warnings
}

// headersWithBasicAuth returns the configured headers plus the credentials in the endpoint's URL, which the SDK would discard.
func headersWithBasicAuth(getenv func(string) string, user *url.Userinfo) map[string]string {
	password, _ := user.Password()
	headers := map[string]string{"authorization": "Basic " + base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password))}
	for pair := range strings.SplitSeq(lookup(getenv, "OTEL_EXPORTER_OTLP_HEADERS"), ",") {
		name, value, ok := strings.Cut(pair, "=")
		if value, err := url.PathUnescape(value); ok && err == nil { // the SDK reports invalid pairs
			headers[strings.ToLower(strings.TrimSpace(name))] = strings.TrimSpace(value)
		}
	}
	return headers
}
