package main

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// platform is a target of the compiler, in the terms of OCI images.
type platform struct {
	os      string
	arch    string
	variant string
}

var supported = []platform{
	{os: "linux", arch: "amd64"},
	{os: "linux", arch: "arm64"},
	{os: "linux", arch: "arm", variant: "v7"},
	{os: "linux", arch: "ppc64le"},
	{os: "linux", arch: "s390x"},
	{os: "darwin", arch: "amd64"},
	{os: "darwin", arch: "arm64"},
	{os: "windows", arch: "amd64"},
}

// parsePlatforms reads names that are separated by commas or spaces. Their order has no effect on the result.
func parsePlatforms(list string) ([]platform, error) {
	names := strings.Fields(strings.ReplaceAll(list, ",", " "))
	if len(names) == 0 {
		return nil, errors.New("PLATFORMS is empty")
	}
	for _, name := range names {
		if !slices.ContainsFunc(supported, func(p platform) bool { return p.String() == name }) {
			return nil, fmt.Errorf("unknown platform %q in PLATFORMS: choose from %v", name, supported)
		}
	}
	unwanted := func(p platform) bool { return !slices.Contains(names, p.String()) }
	return slices.DeleteFunc(slices.Clone(supported), unwanted), nil
}

func (p platform) String() string { return path.Join(p.os, p.arch, p.variant) }

// slug returns the platform as a part of a file name.
func (p platform) slug() string { return p.os + "_" + p.arch + p.variant }

func (p platform) executable() string {
	if p.os == "windows" {
		return program + ".exe"
	}
	return program
}

// env selects the platform, and overrides the settings of a machine that commonly change a binary.
func (p platform) env() []string {
	return []string{
		"GOOS=" + p.os,
		"GOARCH=" + p.arch,
		"GOAMD64=v1",
		"GOARM64=v8.0",
		"GOARM=7",
		"GOPPC64=power8",
		"GOFLAGS=-mod=readonly", // An empty value would not override `go env -w`.
		"GOWORK=off",
	}
}
