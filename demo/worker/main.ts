/**
 * A worker process. It's an ordinary Holdfast application, except that it narrates what it does, and
 * that it can freeze or drop a protection on request. Each of these files has one story's code.
 */
import './billing.ts';
import './checkout.ts';
import './notifier.ts';
import './seats.ts';
import { report } from '../parent.ts';

await report({ type: 'running' });
