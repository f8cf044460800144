// Command release builds the files of a release and pushes its image, without a container engine.
// Run it with `make release` and `make push`; RELEASING.md describes the files.
//
// main.go parses the command line, and release.go builds the files for each platform of platform.go:
//
//   - binary.go compiles the program, and writes its SBOM.
//   - archive.go packs it, and manifests.go packs the manifests and the manual.
//   - image.go builds the image with the labels of labels.go, and push.go uploads it.
//   - krew.go writes the manifest of the plugin.
package main
