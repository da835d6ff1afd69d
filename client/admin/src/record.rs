//! Changes of the cluster's record of itself.

use folkmoot_client::{CallError, ErrorKind, Refusal};
use folkmoot_proto::client::KernelOperation;
use folkmoot_proto::cluster::Amendment;
use folkmoot_proto::reply::KernelRefusal;

use crate::join::in_session;
use crate::{Admin, Code, Failure};

impl Admin<'_> {
    /// Changes the cluster's record. It needs `manage` on `cluster:servers`.
    // Later releases add amendments, so their type is no stable interface.
    #[doc(hidden)]
    pub async fn amend(&self, amendment: Amendment) -> Result<(), Failure> {
        let operation = KernelOperation::AmendCluster(Box::new(amendment));
        in_session(self.config.clone(), async move |session| {
            match session.kernel_operation(operation).await {
                Ok(_) => Ok(()),
                Err(error) if is_from_earlier_release(&error) => {
                    Err(Code::UpgradeNeeded.because(KernelRefusal::UpgradeNeeded))
                }
                Err(error) => Err(error.into()),
            }
        })
        .await
    }
}

fn is_from_earlier_release(error: &CallError) -> bool {
    matches!(error, CallError::Refused(Refusal::UnknownMount { .. }))
        || error.kind() == ErrorKind::UnknownOperation
}
