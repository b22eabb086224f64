# The files stay as they are: release.json has their sizes.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
# Every rpm reads gzip.
%global _binary_payload w6.gzdio
# The same files give the same package.
%global _buildhost reproducible
%global clamp_mtime_to_source_date_epoch 1
%global use_source_date_epoch_as_buildtime 1

Name: decube
Version: @VERSION@
Release: 1
Summary: Control plane for containers and jobs
License: Apache-2.0
# Other packages must not be offered the libraries of the release.
AutoReqProv: no
Requires: libc.so.6(GLIBC_@GLIBC@)(64bit), libgcc_s.so.1()(64bit), libstdc++.so.6(GLIBCXX_3.4.25)(64bit)
Requires: coreutils
Recommends: kmod
Recommends: xfsprogs

%description
A Kubernetes-compatible orchestrator, jobs and an etcd-compatible store, with
Python, etcd, containerd and the network tools that they need.

The package starts no service: "decube install" and "decube join" do that.

%install
cp -al '@ROOT@/.' '%{buildroot}'

%files
/opt/decube/package
/usr/bin/decube
%license /usr/share/licenses/decube

# Until the end of the transaction, the directory also has the files of the replaced package.
%posttrans
set -- configure
@POSTINST@

%postun
if [ "$1" = 0 ]; then set -- remove; else set -- upgrade; fi
@POSTRM@
