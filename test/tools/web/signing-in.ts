/** Browser tests of the ways in: the password prompt, rules, TLS and a proxy. Each needs a node with its own settings. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { get } from 'node:https'
import { join } from 'node:path'
import { describe, it, type TestContext } from 'node:test'
import type { Page } from 'playwright-core'
import { startCluster } from '../../../src/testing.ts'
import { lineFor } from '../../../src/tools/cli/server/user-add.ts'
import { CertificateDirectory, emptyDirectory } from '../../base/net/tls/certificates.ts'
import { startNginx } from '../../deploy/proxies.ts'
import { eventually, fastFlags } from '../../support/cluster-harness.ts'
import { freePort, NodeProcess } from '../../support/cluster-node.ts'
import { type Browsing, button, field, otherClient, request, respond } from './browser.ts'
import { saveValue, show, submit } from './key-view.ts'

const noNginx = spawnSync('nginx', ['-v']).error !== undefined && 'there is no nginx on PATH'

/** Fills in the browser's own password prompts with the next of `passwords`, or cancels them. Returns their paths. */
async function fillPrompts(page: Page, passwords: string[]): Promise<readonly string[]> {
  const paths: string[] = []
  const session = await page.context().newCDPSession(page)
  // The page may have aborted the request meanwhile.
  const ignore = () => {}
  session.on('Fetch.requestPaused', ({ requestId }) =>
    session.send('Fetch.continueRequest', { requestId }).catch(ignore),
  )
  session.on('Fetch.authRequired', ({ requestId, request }) => {
    paths.push(new URL(request.url).pathname)
    const password = passwords.shift()
    const authChallengeResponse =
      password === undefined
        ? ({ response: 'CancelAuth' } as const)
        : ({ response: 'ProvideCredentials', username: 'ada', password } as const)
    session.send('Fetch.continueWithAuth', { requestId, authChallengeResponse }).catch(ignore)
  })
  await session.send('Fetch.enable', { handleAuthRequests: true })
  return paths
}

async function storeKey(page: Page, name: string): Promise<void> {
  await page.getByRole('link', { name: 'Keys', exact: true }).click()
  await field(page, 'Name').fill(name)
  await field(page, 'Value').fill('hello')
  await button(page, 'Store').click()
}

const stored = (page: Page, name: string) => page.getByRole('heading', { name, exact: true }).waitFor()
const healthy = (page: Page) => page.getByRole('heading', { name: 'Healthy' }).waitFor()

const allKeys = 'p, ada, cluster, read\np, ada, key@*:*, read\np, ada, key@*:*, write\n'

const isReadyOverHttp = async (address: string) => (await fetch(`http://${address}/readyz`)).ok

async function isReadyOverTls(address: string, caPath: string): Promise<boolean> {
  const [response] = await once(get(`https://${address}/readyz`, { ca: readFileSync(caPath) }), 'response')
  return (response as IncomingMessage).resume().statusCode === 200
}

/** Starts a node with the user ada. */
async function nodeWithUsers(
  t: TestContext,
  rules = allKeys,
  flags: readonly string[] = [],
  isReady = isReadyOverHttp,
) {
  const directory = emptyDirectory()
  const [users, policy] = [join(directory, 'users'), join(directory, 'policy.csv')]
  const setPassword = (password: string) => {
    writeFileSync(`${users}.new`, lineFor('ada', password), { mode: 0o600 })
    renameSync(`${users}.new`, users)
  }
  setPassword('sécret')
  const secret = join(directory, 'peer-secret')
  writeFileSync(secret, 's'.repeat(44), { mode: 0o600 })
  writeFileSync(policy, rules)
  const access = ['--users-file', users, '--acl-policy-file', policy, '--peer-secret-file', secret]
  const all = [
    '--bootstrap',
    '--bootstrap-wait',
    '0',
    '--shard-count',
    '4',
    ...fastFlags,
    ...access,
    ...flags,
  ]
  const node = new NodeProcess('node1', await freePort(), join(directory, 'data'), all).start()
  t.after(() => node.kill())
  await eventually('the node is ready', 40_000, () => isReady(node.address))
  return { address: node.address, setPassword }
}

export function describeSigningIn({ open, end }: Browsing): void {
  describe('signing in', () => {
    it('prompts for a password, and offers to sign in again after the password has changed', async t => {
      const { address, setPassword } = await nodeWithUsers(t)
      const page = await open(address, 'livez')
      const prompts = await fillPrompts(page, ['guess', 'sécret', 'changed'])
      await page.goto(`http://${address}/?database=2`)
      await healthy(page)
      await storeKey(page, 'greeting')
      await stored(page, 'greeting')
      await field(page, 'Command').waitFor()
      assert.deepEqual(prompts, ['/', '/'])

      setPassword('changed')
      const notice = page.getByRole('alert').filter({ hasText: 'You are signed out' })
      await notice.waitFor()
      assert.equal(await page.getByText('not responding').count(), 0)
      await notice.getByRole('link', { name: 'Sign in' }).click()
      await page.getByText('Live from node1').waitFor()
      await page.getByText('database 2, shard').waitFor()
      assert.deepEqual(prompts, ['/', '/', '/login'])
      await end(page, /status of 40[14]|net::ERR_/)
    })

    it('offers an anonymous user to sign in', async t => {
      const { address } = await nodeWithUsers(t, `${allKeys}p, anonymous, key:public:*, read\n`)
      const page = await open(address)
      await fillPrompts(page, ['sécret'])
      await page.getByRole('link', { name: 'Sign in' }).click()
      await healthy(page)
      await storeKey(page, 'greeting')
      await stored(page, 'greeting')
      await end(page, /status of 403/)
    })

    it('lists and changes only what the rules allow, and keeps a draft that is denied', async t => {
      const rules = [
        'ada, key:own:*, read',
        'ada, key:own:*, write',
        'ada, key:public:*, read',
        'ada, stream:news, consume',
        'anonymous, *, write',
        'anonymous, *, produce',
        'anonymous, *, admin',
      ]
      const { address } = await nodeWithUsers(t, rules.map(rule => `p, ${rule}\n`).join(''))
      for (const key of ['own:1', 'public:1', 'secret:1']) await otherClient(address)('SET', key, 'stored')
      await request(address, 'PUT', '/streams/news?partitions=1')
      await request(address, 'POST', '/streams/news/records', { value: 'headline' })
      const page = await open(address, 'livez')
      await fillPrompts(page, ['sécret'])
      await page.goto(`http://${address}/login#/keys`)
      await page.getByText('2 keys', { exact: true }).waitFor()
      assert.deepEqual(await page.locator('.list li a').allInnerTexts(), ['own:1', 'public:1'])
      const denial = page.getByRole('alert').filter({ hasText: /ada may not/ })

      await show(page, 'own:1')
      await field(page, 'Value').fill('changed')
      await saveValue(page)
      await submit(page, 'GET secret:1')
      await denial.waitFor()

      await show(page, 'public:1')
      await field(page, 'Value').fill('changed')
      await button(page, 'Save').click()
      await denial.waitFor()
      assert.equal(await field(page, 'Value').inputValue(), 'changed')
      await respond(page, 'accept', () => button(page, 'Reload').click())
      await button(page, 'Save').and(page.locator(':disabled')).waitFor()
      assert.equal(await field(page, 'Value').inputValue(), 'stored')

      await page.evaluate(`location.hash = '#/keys/secret:1'`)
      await denial.waitFor()
      assert.equal(await field(page, 'Value').count(), 0)

      await page.evaluate(`location.hash = '#/streams/news'`)
      await page.getByText('headline').waitFor()
      await field(page, 'Record').fill('mine')
      await button(page, 'Append').click()
      await denial.waitFor()
      await end(page, /status of 40[34]/)
    })

    it('has the rights of the client certificate', async t => {
      const files = new CertificateDirectory('node1', 'client:ada', 'admin:root')
      const tls = { ca: files.file('ca.crt'), node: files.of('node1'), admin: files.of('root') }
      const cluster = await startCluster({ nodes: 1, tls })
      t.after(() => cluster.stop())
      const origin = `https://${cluster.addresses[0]}`
      for (const user of ['root', 'ada']) {
        const { cert: certPath, key: keyPath } = files.of(user)
        // The browser does not know the CA of the test.
        const page = await open(origin, '', {
          ignoreHTTPSErrors: true,
          clientCertificates: [{ origin, certPath, keyPath }],
        })
        if (user === 'root') await healthy(page)
        else await page.getByText('You do not have access to the cluster view').waitFor()
        await storeKey(page, user)
        await stored(page, user)
        await end(page, /status of 403/)
      }
      const stranger = await open(origin, '', { ignoreHTTPSErrors: true })
      await stranger
        .getByText(/Authentication required.*certificate/)
        .first()
        .waitFor()
      await end(stranger, /status of 40[14]/)
    })

    it('prompts for a password over TLS', async t => {
      const files = new CertificateDirectory('node1')
      const { cert, key } = files.of('node1')
      const { address } = await nodeWithUsers(
        t,
        allKeys,
        ['--tls-cert-path', cert, '--tls-key-path', key],
        address => isReadyOverTls(address, files.file('ca.crt')),
      )
      const page = await open(`https://${address}`, 'livez', { ignoreHTTPSErrors: true })
      const prompts = await fillPrompts(page, ['sécret'])
      await page.goto(`https://${address}/`)
      await healthy(page)
      await storeKey(page, 'greeting')
      await field(page, 'Command').waitFor()
      await field(page, 'Value').fill('changed')
      await saveValue(page)
      assert.deepEqual(prompts, ['/'])
      await end(page, /status of 40[14]/)
    })

    it('works behind nginx with a password, and explains a proxy that rewrites Host', {
      skip: noNginx,
    }, async t => {
      // Browsers resolve every name below localhost to this machine.
      const { address } = await nodeWithUsers(t, allKeys, ['--http-allowed-host', 'ui.localhost'])
      const [port, rewritingPort] = [await freePort(), await freePort()]
      const server = (port: number, more: string) =>
        `server { listen 127.0.0.1:${port}; location / { proxy_pass http://${address}; ${more} } }`
      const nginx = startNginx(
        emptyDirectory(),
        server(port, 'proxy_set_header Host $http_host;') + server(rewritingPort, ''),
      )
      t.after(() => nginx.kill())
      await eventually('nginx listens', 20_000, () => fetch(`http://127.0.0.1:${port}/livez`))
      const httpCredentials = { username: 'ada', password: 'sécret' }

      const page = await open(`ui.localhost:${port}`, '', { httpCredentials })
      await healthy(page)
      await storeKey(page, 'proxied')
      await stored(page, 'proxied')
      await page.getByRole('link', { name: 'Cluster', exact: true }).click()
      await page
        .locator('.summary .facts')
        .filter({ hasText: /^Keys1Data/ })
        .waitFor()
      await end(page)

      const rewritten = await open(`ui.localhost:${rewritingPort}`, '#/keys', { httpCredentials })
      await rewritten.getByText('must pass the Host header').waitFor()
      await end(rewritten, /status of 403/)
    })
  })
}
