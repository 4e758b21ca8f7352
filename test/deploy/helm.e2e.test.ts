import assert from 'node:assert/strict'
import { execFile, execFileSync, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { describe, it, type TestContext } from 'node:test'
import { promisify } from 'node:util'
import { parse, stringify } from 'yaml'
import { readSettings } from '../../src/server/config/settings.ts'
import { Passwords } from '../../src/wire/auth/passwords.ts'
import { readUsers } from '../../src/wire/auth/rules/users.ts'

const chart = 'deploy/helm/roundhouse'
const credentials = read('{ apiVersion: v1, kind: Secret, metadata: { name: store-roundhouse-credentials } }')
const missing = ['helm', 'kubectl'].filter(program => spawnSync(program, ['--help']).status !== 0)

interface Manifest {
  readonly kind: string
  readonly apiVersion: string
  readonly metadata: { readonly name: string }
  readonly spec: {
    readonly podManagementPolicy: string
    readonly publishNotReadyAddresses?: boolean
    readonly template: { readonly spec: { readonly initContainers?: { readonly name: string }[] } }
  }
}

/** Renders the chart with these values and returns the YAML of each object. */
function render(values = '', { release = 'store', kubernetes = '1.34' } = {}): Map<string, string> {
  const text = execFileSync(
    'helm',
    ['template', release, chart, '--kube-version', kubernetes, '--values', '-'],
    {
      input: values,
      encoding: 'utf8',
    },
  )
  const objects = text.split(/^---$/m).filter(each => each.trim() !== '')
  return new Map(objects.map(each => [`${read(each).kind} ${read(each).metadata.name}`, each]))
}

function read(object: string | undefined): Manifest {
  return parse(object ?? '') as Manifest
}

/** Returns the environment of this pod. kubectl parses it, and `$(NODE_ID)` is expanded as Kubernetes does. */
function environmentOf(objects: ReadonlyMap<string, string>, pod: number): Record<string, string> {
  const id = `store-roundhouse-${pod}`
  const input = objects.get('StatefulSet store-roundhouse')!
  const text = execFileSync('kubectl', ['set', 'env', '--local', '--list', '-f', '-'], {
    input,
    encoding: 'utf8',
  })
  const variables = text.matchAll(/^([A-Z_]+)=(.*)$/gm)
  return {
    ...Object.fromEntries(
      [...variables].map(([, name, value]) => [name, value!.replaceAll('$(NODE_ID)', id)]),
    ),
    ...(text.includes('# NODE_ID from field path metadata.name\n') && { NODE_ID: id }),
  }
}

/** Starts a fake API server that has these objects, and returns a function that runs Helm against it. */
async function helmWith(t: TestContext, existing: readonly Manifest[]) {
  const kinds = {
    v1: ['Pod', 'Secret', 'Service'],
    'apps/v1': ['StatefulSet'],
    'policy/v1': ['PodDisruptionBudget'],
    'networking.k8s.io/v1': ['NetworkPolicy'],
  }
  const rootOf = (version: string) => `/${version === 'v1' ? 'api' : 'apis'}/${version}`
  const resourceOf = (kind: string) => ({
    name: `${kind.toLowerCase()}s`,
    kind,
    namespaced: true,
    verbs: ['get'],
  })
  const groupOf = (groupVersion: string) => ({
    name: dirname(groupVersion),
    versions: [{ groupVersion, version: 'v1' }],
  })
  const bodies = new Map<string, unknown>([
    ['/version', { major: '1', minor: '35', gitVersion: 'v1.35.0' }],
    ['/api/v1/namespaces/default/pods', { apiVersion: 'v1', kind: 'PodList', items: [] }],
    ['/api', { versions: ['v1'] }],
    ['/apis', { groups: Object.keys(kinds).slice(1).map(groupOf) }],
  ])
  for (const [groupVersion, names] of Object.entries(kinds))
    bodies.set(rootOf(groupVersion), { groupVersion, resources: names.map(resourceOf) })
  for (const each of existing)
    bodies.set(
      `${rootOf(each.apiVersion)}/namespaces/default/${resourceOf(each.kind).name}/${each.metadata.name}`,
      each,
    )
  const api = createServer((request, response) => {
    const body = bodies.get(request.url!.split('?')[0]!)
    response.writeHead(body === undefined ? 404 : 200, { 'content-type': 'application/json' })
    response.end(JSON.stringify(body))
  }).listen(0, '127.0.0.1')
  t.after(() => api.close())
  await once(api, 'listening')
  const server = `--kube-apiserver=http://127.0.0.1:${(api.address() as AddressInfo).port}`
  // Helm caches the responses in its home directory, or else in the working directory.
  const home = mkdtempSync(join(tmpdir(), 'roundhouse-helm-'))
  t.after(() => rmSync(home, { recursive: true }))
  const env = { PATH: process.env.PATH, KUBECONFIG: '/dev/null', HOME: home }
  return async (args: readonly string[], values?: object) => {
    const release = { name: 'store', namespace: 'default', version: 1, info: { status: 'deployed' } }
    const path = join(home, 'releases.yaml')
    writeFileSync(
      path,
      stringify([{ ...release, chart: { metadata: { name: 'roundhouse' } }, config: values }]),
    )
    const installed = values && { HELM_DRIVER: 'memory', HELM_MEMORY_DRIVER_DATA: path }
    return (await promisify(execFile)('helm', [...args, server], { env: { ...env, ...installed } })).stdout
  }
}

/** Renders an upgrade in a cluster that has these objects. Returns the YAML of all objects. */
async function upgrade(t: TestContext, existing: readonly Manifest[], ...flags: string[]): Promise<string> {
  const mode = ['--is-upgrade', '--dry-run=server', '--disable-openapi-validation', '--kube-version=1.35']
  return (await helmWith(t, existing))(['template', 'store', chart, ...mode, ...flags])
}

/** The job of an upgrade from three replicas. */
async function leaveJob(t: TestContext, replicas: number, ...flags: string[]) {
  const existing = [credentials, read(render().get('StatefulSet store-roundhouse'))]
  const objects = (await upgrade(t, existing, `--set=replicas=${replicas}`, ...flags)).split(/^---$/m)
  return objects.map(each => parse(each)).find(each => each?.kind === 'Job')
}

/** Returns the paths in `written` that are missing or different in `retained`. */
function lost(written: unknown, retained: unknown, path = ''): string[] {
  if (typeof written !== 'object' || written === null) return written === retained ? [] : [path]
  return Object.entries(written).flatMap(([key, value]) =>
    lost(value, (retained as Record<string, unknown> | undefined)?.[key], `${path}/${key}`),
  )
}

describe('the Helm chart', { skip: missing.length > 0 && `not installed: ${missing}` }, () => {
  it('passes helm lint', () => {
    execFileSync('helm', ['lint', '--strict', chart])
  })

  it('renders objects that kubectl parses without loss, even with names that YAML reads as other types', () => {
    const names =
      'tls: { secretName: "y" }\naccess: { secretName: "123" }\npersistence: { storageClass: "no" }'
    const objects = render(names, { release: 'on' })
    // Skip kinds that the oldest supported kubectl does not know.
    const known = [...objects.values()].filter(each => read(each).apiVersion !== 'policy/v1').join('\n---\n')
    const list = spawnSync('kubectl', ['set', 'env', '--local', '--list', '-f', '-'], {
      input: known,
      encoding: 'utf8',
    })
    assert.match(list.stdout, /^# StatefulSet on-roundhouse, container roundhouse$/m)
    assert.doesNotMatch(list.stderr, /unable to decode/)

    const input = objects.get('StatefulSet on-roundhouse')!
    const command = ['set', 'env', '--local', '-f', '-', '-o', 'json', 'ONE_MORE=1']
    const retained = JSON.parse(execFileSync('kubectl', command, { input, encoding: 'utf8' })) as unknown
    assert.deepEqual(
      // This field requires Kubernetes 1.22.
      lost(read(input), retained).filter(path => path !== '/spec/minReadySeconds'),
      [],
    )
  })

  it('gives each pod valid settings, and lets one pod bootstrap the cluster', () => {
    const objects = render()
    const nodes = [0, 1, 2].map(pod => readSettings({}, environmentOf(objects, pod)))
    assert.deepEqual(
      nodes.map(({ nodeId, bootstrap }) => bootstrap === nodeId),
      [true, false, false],
    )
    const [first] = nodes
    assert.deepEqual(
      first!.seed,
      nodes.map(({ advertiseAddr }) => advertiseAddr),
    )
  })

  it('passes extra settings through unchanged, even those that the chart has values for', () => {
    const objects = render(
      'settings: { JOURNAL_BUDGET: 1GiB, V_NODE_COUNT: 256, AFTER_LEAVE: exit, ZONE: a }',
    )
    const { journalBudgetBytes, vNodeCount, afterLeave, zone } = readSettings({}, environmentOf(objects, 0))
    assert.deepEqual([journalBudgetBytes, vNodeCount, afterLeave, zone], [2 ** 30, 256, 'exit', 'a'])
  })

  it('gives each node its own certificate from one secret, and the CLI beside it that of the admin', () => {
    const env = environmentOf(render('tls: { secretName: store-tls }'), 1)
    const own = ['/tls/store-roundhouse-1.crt', '/tls/store-roundhouse-1.key']
    for (const role of ['SERVER', 'PEER'])
      assert.deepEqual([env[`${role}_TLS_CERT_FILE`], env[`${role}_TLS_KEY_FILE`]], own)
    assert.deepEqual(
      [env.TLS_CERT_PATH, env.TLS_KEY_PATH, env.TLS_CA_PATH],
      ['/tls/admin.crt', '/tls/admin.key', '/tls/ca.crt'],
    )
  })

  it('removes a setting that is null or empty, and keeps 0 and false', () => {
    for (const none of ['null', '""'])
      assert.deepEqual(
        render(`settings: { JOURNAL_BUDGET: ${none}, ZONE: ${none}, AFTER_LEAVE: ${none} }`),
        render(),
      )
    const env = environmentOf(render('settings: { ZERO: 0, FLAG: false }'), 0)
    assert.deepEqual([env.ZERO, env.FLAG], ['0', 'false'])
  })

  it('removes a setting of the installed release as the manual says', async t => {
    const manual = readFileSync(join(chart, '../../../docs/operations/kubernetes.md'), 'utf8')
    const [recipe] = manual.match(/--reuse-values --set settings\.JOURNAL_BUDGET\S*/)!
    const defaults = parse(readFileSync(join(chart, 'values.yaml'), 'utf8'))
    const installed = { ...defaults, settings: { JOURNAL_BUDGET: '1GiB', LOG_LEVEL: 'warn' } }
    const helm = await helmWith(t, [credentials])
    const text = await helm(['upgrade', 'store', chart, '--dry-run=client', ...recipe.split(' ')], installed)
    assert.match(text, /name: LOG_LEVEL/)
    assert.doesNotMatch(text, /name: JOURNAL_BUDGET/)
  })

  it('drains nodes before any rollback, and before an upgrade that removes pods', async t => {
    const hooksOf = async (replicas: number) =>
      (await leaveJob(t, replicas)).metadata.annotations['helm.sh/hook']
    assert.deepEqual([await hooksOf(3), await hooksOf(2)], ['pre-rollback', 'pre-rollback,pre-upgrade'])
    assert.equal(render().has('Job store-roundhouse-leave'), false)
  })

  it('drains the members beyond its replicas together, and fails without a cluster only if their pods exist', async t => {
    const [program, ...args] = (await leaveJob(t, 3)).spec.template.spec.containers[0].command as string[]
    const bin = mkdtempSync(join(tmpdir(), 'roundhouse-chart-'))
    t.after(() => rmSync(bin, { recursive: true }))
    const cli =
      '#!/bin/sh\nif [ "$1" = nodes ]; then [ "$NODES" != "[]" ] && echo "$NODES"; else echo "$@"; fi'
    writeFileSync(join(bin, 'roundhouse'), cli, { mode: 0o755 })
    const dns =
      'require("dns").lookup = (_, done) => done(process.env.DNS ? { code: process.env.DNS } : null)'
    writeFileSync(join(bin, 'dns.cjs'), dns)
    const run = (pods: readonly number[], DNS = '', level = 16) => {
      const NODES = JSON.stringify(
        pods.map(pod => ({ node_id: `store-roundhouse-${pod}`, feature_level: level })),
      )
      const env = { PATH: `${bin}:${process.env.PATH}`, NODE_OPTIONS: `-r ${bin}/dns.cjs`, NODES, DNS }
      const { status, stdout } = spawnSync(program!, args, { env, encoding: 'utf8' })
      return `${status} ${stdout}`.trim()
    }
    assert.equal(run([0, 1, 2, 3, 10]), '0 leave store-roundhouse-3 store-roundhouse-10')
    assert.equal(run([0, 1, 2, 3, 4], '', 15), '0 leave store-roundhouse-3\nleave store-roundhouse-4')
    assert.deepEqual(
      [run([0, 1, 2]), run([], 'ENOTFOUND'), run([], 'EAI_AGAIN'), run([])],
      ['0', '0', '1', '1'],
    )
  })

  it('gives all its pods resources, the selector and the tolerations', async t => {
    const values = { nodeSelector: { pool: 'data' }, tolerations: [{ key: 'data', operator: 'Exists' }] }
    const objects = render(stringify(values))
    const flags = Object.entries(values).map(([key, value]) => `--set-json=${key}=${JSON.stringify(value)}`)
    const { resources } = parse(readFileSync(join(chart, 'values.yaml'), 'utf8'))
    // The CLI must fit beside a node that fills its machine.
    const small = { requests: { cpu: '100m', memory: '128Mi' }, limits: { cpu: '500m', memory: '512Mi' } }
    const own = { requests: { cpu: '1' } }
    const changed = render(stringify({ ...values, cliResources: own }))
    for (const [{ nodeSelector, tolerations, containers, initContainers = [] }, expected] of [
      [parse(objects.get('StatefulSet store-roundhouse')!).spec.template.spec, resources],
      [parse(objects.get('Pod store-roundhouse-test')!).spec, small],
      [parse(changed.get('Pod store-roundhouse-test')!).spec, own],
      [(await leaveJob(t, 2, ...flags)).spec.template.spec, small],
    ]) {
      assert.deepEqual({ nodeSelector, tolerations }, values)
      for (const each of [...containers, ...initContainers]) assert.deepEqual(each.resources, expected)
    }
  })

  it('gives the nodes the password and the peer secret of its secret', async t => {
    const objects = render()
    const env = { user: 'default', password: 'correct horse' }
    const { usersFile, peerSecretFile, trustedNetworks } = readSettings({}, environmentOf(objects, 0))
    assert.deepEqual([peerSecretFile, trustedNetworks], ['/access/peer-secret', []])

    const directory = mkdtempSync(join(tmpdir(), 'roundhouse-chart-'))
    t.after(() => rmSync(directory, { recursive: true }))
    const { initContainers } = parse(objects.get('StatefulSet store-roundhouse')!).spec.template.spec
    const [, ...args] = initContainers[0].command as string[]
    const path = join(directory, 'users')
    execFileSync(
      process.execPath,
      args.map(arg => arg.replace(usersFile, path)),
      { env },
    )
    const users = readUsers(readFileSync(path, 'utf8'))
    assert.ok(users.ok)
    const passwords = new Passwords(users.value)
    t.after(() => passwords.close())
    assert.notEqual(await passwords.check('default', env.password, ''), null)
  })

  it('renders the same each time, and no secret that a sync or a rollback could write', async t => {
    assert.deepEqual(render(), render())
    const existing = [credentials, read(render().get('StatefulSet store-roundhouse'))]
    for (const text of [[...render().values()].join('\n'), await upgrade(t, existing)])
      assert.doesNotMatch(text, /kind: Secret/)
  })

  it('says how to create its secret, unless it is given other credentials', async t => {
    await assert.rejects(
      upgrade(t, []),
      /kubectl -n default create secret generic store-roundhouse-credentials/,
    )
    for (const kind of ['tls', 'access']) await upgrade(t, [], `--set=${kind}.secretName=own`)
  })

  it('upgrades a cluster without credentials only with trusted networks, which replace the password', async t => {
    const open = render()
      .get('StatefulSet store-roundhouse')!
      .replace(/^.*name: (PEER_SECRET|USERS)_FILE.*$/gm, '')
    await assert.rejects(upgrade(t, [credentials, read(open)]), /set settings.TRUSTED_NETWORKS/)
    await upgrade(t, [credentials, read(open)], '--set=settings.TRUSTED_NETWORKS=10.244.0.0/16')
    const env = environmentOf(render('settings: { TRUSTED_NETWORKS: 10.244.0.0/16 }'), 0)
    const { usersFile, peerSecretFile } = readSettings({}, env)
    assert.deepEqual([usersFile, peerSecretFile], ['', '/access/peer-secret'])
  })

  it('rejects trusted networks with a service that outside clients can reach', () => {
    for (const type of ['NodePort', 'LoadBalancer'])
      for (const secretName of ['', 'users']) {
        const values = {
          service: { type },
          access: { secretName },
          settings: { TRUSTED_NETWORKS: '10.244.0.0/16' },
        }
        assert.throws(() => render(stringify(values)), /would admit every client/)
      }
  })

  it('admits only its own namespace, unless more is configured', () => {
    const ingressOf = (values: string) =>
      parse(render(values).get('NetworkPolicy store-roundhouse') ?? '')?.spec.ingress
    const [own, block] = [{ podSelector: {} }, { ipBlock: { cidr: '10.0.0.0/16' } }]
    const service = { type: 'LoadBalancer' }
    assert.deepEqual(ingressOf(''), [{ from: [own] }])
    assert.deepEqual(ingressOf(stringify({ service })), [
      { from: [own] },
      { ports: [{ port: 'roundhouse' }] },
    ])
    assert.deepEqual(ingressOf(stringify({ service, networkPolicy: { from: [block] } })), [
      { from: [own, block] },
    ])
    assert.equal(ingressOf('networkPolicy: { enabled: false }'), undefined)
  })

  it('includes the alerts when they are provided', () => {
    const alerts = readFileSync('deploy/prometheus/alerts.yml', 'utf8')
    const rule = render(stringify({ monitoring: { alerts } })).get('PrometheusRule store-roundhouse')
    assert.deepEqual(read(rule).spec, parse(alerts))
  })

  it('makes all nodes discoverable before they are ready', () => {
    const objects = render()
    assert.equal(read(objects.get('Service store-roundhouse-peers')).spec.publishNotReadyAddresses, true)
    assert.equal(read(objects.get('StatefulSet store-roundhouse')).spec.podManagementPolicy, 'Parallel')
  })

  it('looks up the zone of the machine only if pods do not know it', () => {
    const isRequested = (values: string, kubernetes: string) => {
      const objects = render(values, { kubernetes })
      const { initContainers } = read(objects.get('StatefulSet store-roundhouse')).spec.template.spec
      const hasZone = initContainers?.some(({ name }) => name === 'zone') === true
      assert.equal(objects.has('ClusterRole default-store-roundhouse'), hasZone)
      return hasZone
    }
    assert.deepEqual([isRequested('', '1.34'), isRequested('', '1.35')], [true, false])
    assert.deepEqual(
      [isRequested('rbac: { create: false }', '1.34'), isRequested('settings: { ZONE: a }', '1.34')],
      [false, false],
    )
  })

  it('accepts the full DNS name of its service', () => {
    const hostsOf = (values: string) => readSettings({}, environmentOf(render(values), 0)).httpAllowedHost
    assert.ok(hostsOf('').includes('store-roundhouse.default.svc.cluster.local'))
    assert.ok(hostsOf('clusterDomain: k8s.example').includes('store-roundhouse.default.svc.k8s.example'))
  })

  it('scrapes with a password, unless a certificate authenticates it', () => {
    const secretOf = (values: string, own = '') => {
      const objects = render(`monitoring: { enabled: true, secretName: "${own}" }\n${values}`)
      return parse(objects.get('ServiceMonitor store-roundhouse')!).spec.endpoints[0].basicAuth?.password.name
    }
    const [access, tls] = ['access: { secretName: users }\n', 'tls: { secretName: certs }\n']
    assert.deepEqual(
      [secretOf(''), secretOf(access), secretOf(access + tls), secretOf(access + tls, 'scraper')],
      ['store-roundhouse-credentials', 'users', undefined, 'scraper'],
    )
  })

  it('mounts a backup volume and schedules backups into it', () => {
    const objects = render('backup: { volume: { persistentVolumeClaim: { claimName: vault } } }')
    const { volumes, containers } = parse(objects.get('StatefulSet store-roundhouse')!).spec.template.spec
    const isBackups = ({ name }: { name: string }) => name === 'backups'
    assert.equal(volumes.find(isBackups).persistentVolumeClaim.claimName, 'vault')
    const { backupDir } = readSettings({}, environmentOf(objects, 0))
    assert.equal(containers[0].volumeMounts.find(isBackups).mountPath, backupDir)
  })

  it('schedules backups into a bucket, with its credentials and the key from secrets', () => {
    const bucket = {
      url: 's3://acme/prod',
      region: 'eu-west-1',
      endpoint: 'http://minio:9000',
      secretName: 'y',
    }
    const objects = render(stringify({ backup: { bucket, keySecretName: '123' } }, { version: '1.1' }))
    const { volumes, containers } = parse(objects.get('StatefulSet store-roundhouse')!).spec.template.spec
    const named = (wanted: string) => (each: { name: string }) => each.name === wanted
    // The settings would need the file itself.
    const { BACKUP_KEY_FILE: backupKeyFile, ...env } = environmentOf(objects, 0)
    const { backupDir } = readSettings({}, env)
    assert.deepEqual(
      [backupDir, env.AWS_REGION, env.AWS_ENDPOINT_URL],
      [bucket.url, bucket.region, bucket.endpoint],
    )
    for (const key of ['AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY'])
      assert.deepEqual(containers[0].env.find(named(key)).valueFrom.secretKeyRef, { name: 'y', key })
    assert.equal(volumes.find(named('backup-key')).secret.secretName, '123')
    assert.equal(
      `${containers[0].volumeMounts.find(named('backup-key')).mountPath}/backup.key`,
      backupKeyFile,
    )
    assert.throws(
      () => render(stringify({ backup: { bucket: { url: bucket.url }, volume: { emptyDir: {} } } })),
      /exclude each other/,
    )
  })

  it('gives the pods a service account for a web identity, even if they need none for their zone', () => {
    const annotations = { 'eks.amazonaws.com/role-arn': 'arn:aws:iam::123456789012:role/backups' }
    const objects = render(stringify({ serviceAccount: { annotations } }), { kubernetes: '1.35' })
    const { serviceAccountName } = parse(objects.get('StatefulSet store-roundhouse')!).spec.template.spec
    assert.deepEqual(
      parse(objects.get(`ServiceAccount ${serviceAccountName}`)!).metadata.annotations,
      annotations,
    )
  })

  it('renders without the values that --reuse-values leaves out', () => {
    const absent =
      'rollout: null\nbackup: null\nserviceAccount: null\nclusterDomain: null\nnetworkPolicy: null\ncliResources: null'
    assert.deepEqual(render(absent), render())
  })

  it('keeps a terminating pod running until its peers are back', async t => {
    const { containers } = parse(render().get('StatefulSet store-roundhouse')!).spec.template.spec
    const [, ...args] = containers[0].lifecycle.preStop.exec.command as string[]
    const paths: unknown[] = []
    const node = createServer((request, response) => {
      paths.push(request.url)
      response.end(paths.length < 2 ? '[-] peers failed: …\nnot ready\n' : 'ok\n')
    }).listen(0, '127.0.0.1')
    t.after(() => node.close())
    await once(node, 'listening')
    const env = { PORT: String((node.address() as AddressInfo).port) }
    await promisify(execFile)(
      process.execPath,
      args.map(arg => arg.replace('sleep(5000)', 'sleep(0)')),
      { env },
    )
    assert.deepEqual(paths, ['/readyz?peers=terminating', '/readyz?peers=terminating'])
  })

  it('kills a hung node soon after any probe that restarts it has failed', () => {
    const { containers } = parse(render().get('StatefulSet store-roundhouse')!).spec.template.spec
    for (const probe of ['startupProbe', 'livenessProbe'])
      assert.equal(containers[0][probe].terminationGracePeriodSeconds, 30)
  })

  it('finds an unready pod that a rolling update would not replace first', t => {
    const copy = mkdtempSync(join(tmpdir(), 'roundhouse-chart-'))
    t.after(() => rmSync(copy, { recursive: true }))
    for (const file of ['Chart.yaml', 'templates/_names.tpl']) cpSync(join(chart, file), join(copy, file))
    const template =
      '{{ range .Values.cases }}\n{{ .id }}: "{{ include "roundhouse.unreadyBelowReady" . }}"{{ end }}'
    writeFileSync(join(copy, 'templates/cases.yaml'), template)
    // R is ready, u is unready, and _ is missing.
    const wanted = { RRR: '', uRR: 'n-0', R_R: 'n-1', RRu: '', Ruu: '', uuu: '' }
    const cases = Object.keys(wanted).map(id => {
      const pods = [...id].flatMap((state, i) => {
        const conditions = [{ type: 'Ready', status: state === 'R' ? 'True' : 'False' }]
        return state === '_' ? [] : [{ metadata: { name: `n-${i}` }, status: { conditions } }]
      })
      return { id, name: 'n', replicas: 3, pods }
    })
    const options = { input: JSON.stringify({ cases }), encoding: 'utf8' } as const
    const text = execFileSync('helm', ['template', copy, '--kube-version', '1.34', '--values', '-'], options)
    assert.deepEqual(parse(text), wanted)
  })

  it('rejects invalid values', () => {
    assert.throws(() => render('replica: 3'), /replica/)
    assert.throws(() => render('backup: { keySecretName: key }'), /has no effect/)
    assert.throws(
      () => render('tls: { secretName: certs }\nsettings: { TRUSTED_NETWORKS: 10.0.0.0/8 }'),
      /has no effect/,
    )
  })
})
