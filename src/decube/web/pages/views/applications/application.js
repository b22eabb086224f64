// One application, as in `decube apps status`, with its backups and certificates.
import { html } from "../../core/html.js";
import { commonKind } from "../../core/kubernetes.js";
import { usePolled } from "../../core/monitoring.js";
import { useObjects } from "../../core/object_list.js";
import { useAllowed } from "../../core/permissions.js";
import { to } from "../../core/router.js";
import { Addresses } from "../../show/address.js";
import { DescriptionList, Heading, State, Waiting } from "../../show/basics.js";
import { Warnings } from "../../show/prose.js";
import { SmallTable } from "../../show/small_table.js";
import { visible } from "../../show/text.js";
import { Age } from "../../show/time.js";
import { LastBackups } from "../backups/last.js";
import { CertificatesOf } from "../certificates/list.js";
import { linkTo } from "../summaries/links.js";
import { APPLICATIONS, commitOf, POLL_MS } from "./list.js";
import { Survival } from "./survival.js";

const CLAIMS = commonKind("persistentvolumeclaims", "PersistentVolumeClaim");
const INGRESSES = commonKind("ingresses", "Ingress", "networking.k8s.io");
const WORKLOADS = {
  cronjob: "batch/cronjobs",
  daemonset: "apps/daemonsets",
  deployment: "apps/deployments",
  job: "batch/jobs",
};

/** @param {{path: string[]}} props */
export function Application({ path: [namespace = "", name = ""] }) {
  const path = [namespace, name].map(encodeURIComponent).join("/");
  const source = usePolled(`${APPLICATIONS}/${path}`, POLL_MS);
  return html`
    <nav class="path"><a href=${to(["applications"], { namespace })}>Applications</a> in ${namespace}</nav>
    <${Heading} title=${name} />
    <${Waiting} source=${source}><div class="stacked">
      ${source.value && html`<${Status} application=${source.value} />`}</div><//>`;
}

/** @param {{application: any}} props */
function Status({ application }) {
  const { namespace, state, revision, urls, warnings, services, revisions } = application;
  const { notes = [], survival } = application;
  const backups = (names) => html`<${LastBackups} namespace=${namespace} claims=${names} />`;
  const certificates = (names) =>
    html`<${CertificatesOf} namespace=${namespace} ingresses=${names} />`;
  return html`<${DescriptionList} entries=${[
    ["State", html`<${State}>${state}<//>`],
    ["Revision", revision || ""],
    ["Address", urls.length ? html`<${Addresses} of=${urls} />` : "no domain or published port"],
  ]} />
    <${Warnings} of=${warnings} />
    <${SmallTable} title="Services" rows=${services.map((service) => rowOfService(service, namespace))} />
    <${SmallTable} title="Details" rows=${notes.map(rowOfNote)} />
    ${survival && html`<${Survival} name=${application.name} survival=${survival} />`}
    <${IfAny} kind=${CLAIMS} application=${application} show=${backups} />
    <${IfAny} kind=${INGRESSES} application=${application} show=${certificates} />
    <${SmallTable} title="Revisions" rows=${revisions.toReversed().map(rowOfRevision)} />`;
}

/** @param {any} service @param {string} namespace */
function rowOfService({ name, workload, image, is_ready: isReady, detail }, namespace) {
  const [kind, workloadName] = workload.split("/");
  return {
    Service: visible(name),
    State: html`<span class=${isReady ? "" : "bad"}>${visible(detail)}</span>`,
    Workload: html`${kind} ${linkTo(WORKLOADS[kind], workloadName, namespace)}`,
    Image: html`<div class="image">${visible(image)}</div>`,
  };
}

/** @param {any} note */
function rowOfNote({ subject, text, is_ok: isOk }) {
  return {
    For: visible(subject),
    State: html`<span class=${isOk ? "" : "bad"}>${visible(text)}</span>`,
  };
}

/** @param {any} revision */
function rowOfRevision(revision) {
  return {
    Revision: revision.number,
    Result: html`<${State}>${revision.state}<//>`,
    Age: html`<${Age} of=${revision.time} />`,
    Author: visible(revision.author),
    Commit: commitOf(revision),
    Note: visible(revision.note),
  };
}

/**
 * Show something about an application's objects of a kind, if it has any and the user may list them.
 * @param {{kind: any, application: any, show: (names: string[]) => any}} props
 */
function IfAny(props) {
  const { group, resource } = props.kind;
  const isAllowed = useAllowed({
    verb: "list",
    group,
    resource,
    namespace: props.application.namespace,
  });
  return isAllowed && html`<${Named} ...${props} />`;
}

/** @param {{kind: any, application: any, show: (names: string[]) => any}} props */
function Named({ kind, application: { namespace, name }, show }) {
  const { items } = useObjects(kind, namespace, { labelSelector: `decube.io/application=${name}` });
  return items.length > 0 && show(items.map(({ metadata }) => metadata.name));
}
