// Package chaos tests that no volume leaks when components fail: claims are created and deleted while the driver, the
// API server and the sidecar restart or return errors.
// CHAOS_SEED and CHAOS_DURATION control the random part. A failure lists the driver's calls for each leaked volume.
// The tests check only the driver's volumes and the objects of the API server, not the state of the sidecar.
package chaos
