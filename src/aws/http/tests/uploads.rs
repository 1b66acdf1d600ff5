//! [`SendTime`] tells a finished upload from a stalled one, and a dropped call sends no more of its body.

use bytes::Bytes;

use super::*;

/// More than the kernel's buffers hold.
const LARGE: usize = 32 << 20;

fn watched(bytes: usize) -> (SendTime, SdkBody) {
    let time = SendTime::default();
    let body = time.begin_upload(Bytes::from(vec![b' '; bytes])).unwrap();
    (time, body.into())
}

#[tokio::test]
async fn upload_ends_before_the_reply() {
    for protocol in BOTH {
        for bytes in [100, 10_000, 1 << 20] {
            let scene = Scene::new(protocol).await;
            scene.server.script([Action::Hold]);
            let (time, body) = watched(bytes);
            // The client keeps a copy of a body in memory for a resend. That of `LambdaTarget` is not a watched one.
            let _call = tokio::spawn(scene.send(SdkBody::from_body_1_x(body)));
            scene.server.until(|seen| seen.bodies.len() == 1).await;
            assert!(time.is_uploaded(), "{protocol:?}, {bytes} bytes");
        }
    }
}

/// §calls-never-overlap
#[tokio::test]
async fn dropped_call_does_not_finish_a_stalled_upload() {
    for protocol in BOTH {
        let scene = Scene::new(protocol).await;
        scene.server.read_bodies(false);
        let (time, body) = watched(LARGE);
        let call = tokio::spawn(scene.send(SdkBody::from_body_1_x(body)));
        scene.server.until(|seen| seen.heads == 1).await;
        assert!(!time.is_uploaded(), "{protocol:?}");

        call.abort();
        call.await.unwrap_err();
        scene.server.read_bodies(true);
        scene.server.until(|seen| seen.cut_bodies + seen.bodies.len() == 1).await;
        assert_eq!(scene.server.seen().cut_bodies, 1, "{protocol:?}");
    }
}
