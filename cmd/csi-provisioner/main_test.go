package main

import (
	"runtime/debug"
	"testing"
)

func TestBuildVersion(t *testing.T) {
	t.Parallel()
	module := func(version string) *debug.BuildInfo { return &debug.BuildInfo{Main: debug.Module{Version: version}} }
	for name, tc := range map[string]struct {
		stamped string
		info    *debug.BuildInfo
		want    string
	}{
		"make build":           {stamped: "v2.0.0", info: module("v1.2.3"), want: "v2.0.0"},
		"go install":           {info: module("v1.2.3"), want: "v1.2.3"},
		"go build without git": {info: module("(devel)"), want: "unknown"},
		"go build of a file":   {info: module(""), want: "unknown"},
		"no build information": {want: "unknown"},
	} {
		if got := buildVersion(tc.stamped, tc.info); got != tc.want {
			t.Errorf("%s: want %q, got %q", name, tc.want, got)
		}
	}
}
