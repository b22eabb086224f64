module decube.dev/tools/peers/critest

go 1.27.0

require sigs.k8s.io/cri-tools v1.37.0
