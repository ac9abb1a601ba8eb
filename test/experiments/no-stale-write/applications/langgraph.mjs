/**
 * Tests everyday uses of a LangGraph agent, in a copy of `examples/agent-conversation`. That
 * includes the limits that docs/guides/ai-agents.md describes.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { after, test } from 'node:test';
import { promisify } from 'node:util';
import { awaitAllCallbacks } from '@langchain/core/callbacks/promises';
import { protectTable } from 'holdfast/postgres';
import { graph, pool, readConversation } from './graph.ts';
import { model } from './model.ts';
import { holdfast, streamTurn, takeTurn } from './turns.ts';

const toMessage = (content) => ({ id: content, role: 'user', content });
const toTurn = (text) => [text, `OK: ${text}`];
const makeNames = (prefix, length) => Array.from({ length }, (_, at) => `${prefix}-${at}`);
const runNode = (...args) => promisify(execFile)(process.execPath, args);

after(async () => {
  await holdfast.close();
  await pool.end();
});

/** Makes model calls wait for `release`. `reached` resolves once `count` of them are waiting. */
function holdModel({ mock }, count = 1) {
  const [reached, released] = [Promise.withResolvers(), Promise.withResolvers()];
  const call = model._call;
  let calls = 0;
  mock.method(model, '_call', async (messages) => {
    if (++calls === count) reached.resolve();
    await released.promise;
    return await call(messages);
  });
  return { reached: reached.promise, release: released.resolve };
}

/** Makes the mistake of returning an unfinished stream from the callback, instead of reading it. */
function returnStream(thread, modelCalled) {
  const config = { configurable: { thread_id: thread }, durability: 'sync', streamMode: 'values' };
  return holdfast.follow(`conversations/${thread}`, async () => {
    const stream = await graph.stream({ messages: [toMessage('first')] }, config);
    await modelCalled;
    return stream;
  });
}

test('50 conversations wait for the model at once, on a pool of 10 connections', async (t) => {
  const threads = makeNames('parallel', 50);
  const { reached, release } = holdModel(t, threads.length);
  const turns = Promise.all(threads.map((thread) => takeTurn(thread, toMessage(thread))));
  await Promise.race([reached, turns]);
  release();
  await turns;
  for (const thread of threads) assert.deepEqual(await readConversation(thread), toTurn(thread));
});

test('a burst of 30 turns on one conversation is saved in order', async () => {
  const texts = makeNames('message', 30);
  await Promise.all(texts.map((text) => takeTurn('burst', toMessage(text))));
  assert.deepEqual(await readConversation('burst'), texts.flatMap(toTurn));
});

test('control: without the lock, the same burst loses turns', async () => {
  const texts = makeNames('message', 30);
  const config = { configurable: { thread_id: 'unlocked' }, durability: 'sync' };
  await Promise.all(texts.map((text) => graph.invoke({ messages: [toMessage(text)] }, config)));
  assert.ok((await readConversation('unlocked')).length < texts.length * 2);
});

test('a turn that throws leaves its message, and a retry with its ID adds no copy', async (t) => {
  t.mock.method(model, '_call', () => Promise.reject(new Error('overloaded')), { times: 1 });
  await assert.rejects(takeTurn('throws', toMessage('first')), /overloaded/);
  assert.deepEqual(await readConversation('throws'), ['first']);
  await takeTurn('throws', toMessage('first'));
  assert.deepEqual(await readConversation('throws'), toTurn('first'));
});

test('retrying a turn that succeeded calls the model again, and adds a second reply', async () => {
  await takeTurn('repeated', toMessage('first'));
  await takeTurn('repeated', toMessage('first'));
  assert.equal((await readConversation('repeated')).length, 3);
});

test('a model call that never returns keeps the lock until holdTimeout aborts it', async (t) => {
  const hang = (_, { signal }) => once(signal, 'abort').then(() => signal.throwIfAborted());
  const { mock } = t.mock.method(model, '_call', hang);
  const run = ({ signal }) =>
    graph.invoke(
      { messages: [toMessage('first')] },
      { configurable: { thread_id: 'hung' }, signal },
    );
  await assert.rejects(holdfast.follow('conversations/hung', run, { holdTimeout: '2s' }), {
    code: 'deadline-exceeded',
  });
  mock.restore();
  await takeTurn('hung', toMessage('second'));
  assert.deepEqual((await readConversation('hung')).slice(-2), toTurn('second'));
});

test('streamed turns send their replies, and are saved in order', async () => {
  const [texts, sent] = [makeNames('message', 5), []];
  const send = (text) => sent.push(text);
  await Promise.all(texts.map((text) => streamTurn('streamed', toMessage(text), send)));
  assert.deepEqual(
    sent,
    texts.map((text) => `OK: ${text}`),
  );
  assert.deepEqual(await readConversation('streamed'), texts.flatMap(toTurn));
});

test('a streamed turn whose client disconnects fails, and the next turn works', async () => {
  const send = () => assert.fail('disconnected');
  await assert.rejects(streamTurn('gone', toMessage('first'), send), /disconnected/);
  await takeTurn('gone', toMessage('second'));
  assert.deepEqual((await readConversation('gone')).slice(-2), toTurn('second'));
});

test('a streamed reply is sent even if its checkpoint is never saved', async (t) => {
  const { reached, release } = holdModel(t);
  const sent = [];
  const turn = streamTurn('unsaved', toMessage('first'), (text) => sent.push(text));
  await reached;
  const fail = () => Promise.reject(new Error('not saved'));
  t.mock.method(graph.checkpointer, 'put', fail);
  t.mock.method(graph.checkpointer, 'putWrites', fail);
  release();
  await assert.rejects(turn, /not saved/);
  assert.deepEqual(sent, ['OK: first']);
  assert.deepEqual(await readConversation('unsaved'), ['first']);
});

test('a stream that the callback returns runs without the lock, and erases a turn', async (t) => {
  const { reached, release } = holdModel(t);
  const stream = await returnStream('returned', reached);
  t.mock.restoreAll();
  await takeTurn('returned', toMessage('second'));
  release();
  await Array.fromAsync(stream);
  assert.deepEqual(await readConversation('returned'), toTurn('first'));
});

test("a turn is hidden if its replica's clock is behind the previous checkpoint", async () => {
  await takeTurn('skewed', toMessage('first'));
  const slowClock = 'data:text/javascript,const { now } = Date; Date.now = () => now() - 600_000;';
  const { stdout } = await runNode('--import', slowClock, 'chat.ts', 'skewed', 'second');
  assert.match(stdout, /replies "OK: second"/);
  assert.deepEqual(await readConversation('skewed'), toTurn('first'));
});

test("a callback handler that's queued behind a failed turn can only write in outside", async (t) => {
  await pool.query('create table audit (source text)');
  const audit = (source) => pool.query('insert into audit values ($1)', [source]);
  const run = (thread, handleChatModelStart) =>
    holdfast.follow(`conversations/${thread}`, () =>
      graph.invoke(
        { messages: [toMessage('first')] },
        { configurable: { thread_id: thread }, callbacks: [{ handleChatModelStart }] },
      ),
    );
  const slowHandler = Promise.withResolvers();
  t.mock.method(model, '_call', () => Promise.reject(new Error('overloaded')), { times: 1 });
  await assert.rejects(
    run('failed', () => slowHandler.promise),
    /overloaded/,
  );
  await run('audited', () =>
    Promise.allSettled([audit('inside'), holdfast.outside(() => audit('outside'))]),
  );
  slowHandler.resolve();
  await awaitAllCallbacks();
  assert.deepEqual((await pool.query('select source from audit')).rows, [{ source: 'outside' }]);
});

// This test comes last, because the table stays protected.
test('a protected table accepts turns, and rejects checkpoints without the lock', async (t) => {
  await protectTable(pool, 'checkpoints', { lock: 'conversations/{thread_id}' });
  const { reached, release } = holdModel(t);
  const stream = await returnStream('protected', reached);
  t.mock.restoreAll();
  await takeTurn('protected', toMessage('second'));
  release();
  await assert.rejects(Array.fromAsync(stream), /conversations\/protected/);
  assert.deepEqual((await readConversation('protected')).slice(-2), toTurn('second'));
});
