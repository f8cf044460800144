// Package caches makes the informers that a driver and the options call for. The sidecar and the command explain share
// it, so that both see the same objects.
package caches
